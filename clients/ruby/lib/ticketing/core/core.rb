# frozen_string_literal: true

module Ticketing
  # The core's configuration. All values have already been validated.
  Settings = Struct.new(:endpoints, :client_id, :seed, :label, :secret, :secret_source, :fingerprint, :key_prefix,
                        :defaults, :connect_for_ns, :reply_timeout_ns, :release_on_close, :observed, keyword_init: true)

  # The client's state machine, which does no I/O. It takes received bytes and the current time as
  # input. It produces actions for the driver, bytes to send and the next deadline.
  #
  # Use it from one thread only. After each call, perform the actions in {#effects} and send the
  # bytes from {#take_output}. Call {#on_time} when the clock reaches {#next_ns}.
  class Core
    include Constants
    include Alarm

    NS_PER_MS = 1_000_000
    NS_PER_S = 1_000_000_000

    attr_reader :settings, :deadlines, :requests, :tickets, :link, :closed_because

    def initialize(settings)
      @settings = settings
      @effects = []
      @deadlines = Deadlines.new
      @requests = Requests.new(self)
      @tickets = Tickets.new(self)
      @link = Link.new(self)
      @closing = []
    end

    # Removes and returns the pending effects. The caller owns the returned array.
    def effects
      taken = @effects
      @effects = [] unless taken.empty?
      taken
    end

    def next_ns
      @deadlines.next_ns
    end

    # Processes bytes received on a connection.
    def receive(serial, data, now_ns)
      found = @link.receive(serial, data, now_ns)
      while found
        found.is_a?(Wire::Reply) ? heed_reply(found, now_ns) : heed(found, now_ns)
        found = @link.next(now_ns)
      end
      finish_close_if_answered(now_ns) if @is_closing
    end

    # Handles the addresses that the driver found for a host name.
    def resolved(serial, addresses, now_ns)
      heed(@link.resolved(serial, addresses, now_ns), now_ns)
    end

    # Handles a closed connection or a failed connection attempt.
    def disconnected(serial, error, now_ns)
      heed(@link.disconnected(serial, error, now_ns), now_ns)
    end

    # Handles all deadlines that have passed, earliest first.
    def on_time(now_ns)
      while (due = @deadlines.pop_due(now_ns))
        next if timeout?(due, now_ns) && @deadlines.excuse(due, now_ns)

        case due
        when Request then request_due(due, now_ns)
        when HeldTicket then @tickets.due(due, now_ns)
        when Link then heed(due.due(now_ns), now_ns)
        when Scout then due.try_next(now_ns)
        when Patience then settle_call(due.call, error: due.ticket.release_error)
        else tick_close(now_ns)
        end
      end
    end

    def emit(effect)
      @effects << effect
    end

    def notify(kind, **fields)
      emit(Effects::Notify.new(Event.new(kind:, **fields))) if @settings.observed
    end

    def log(level, text)
      emit(Effects::LogLine.new(level, text))
    end

    def settle_call(call, value: nil, error: nil)
      @effects << Effects::Settled.new(call, value, error) if call
    end

    private

    # Whether an alarm ends a wait for the server, as opposed to a lease, a pause or a silence.
    def timeout?(alarm, now_ns)
      case alarm
      when Request then now_ns >= alarm.bound_ns
      when Link then alarm.attempting?
      when Patience then true
      end
    end

    # Handles a change in the state of the connection.
    def heed(found, now_ns)
      case found
      when Link::Ready then connected(now_ns)
      when Link::Down
        connection_lost(found.reason, now_ns)
        @link.again(now_ns)
      when Link::Refused then connection_refused(found.code, found.text, now_ns)
      when Link::RoundOver then round_failed(found.error, now_ns)
      end
    end

    def heed_reply(reply, now_ns)
      leave = read_reply(reply, now_ns)
      heed(@link.not_serving(Core.said(reply.code, reply.tail), now_ns), now_ns) if leave
    rescue Wire::Malformed => e
      heed(@link.broke(e, now_ns), now_ns)
    end

    # Resends all unanswered requests, then checks that the client's tickets are still held.
    def connected(now_ns)
      address = @link.endpoint.to_s
      @round_failure = nil
      log(:debug, "connected to #{address}")
      notify(:connected, address:)
      settle_call(@opening)
      @opening = nil
      @requests.queue_again(now_ns)
      @requests.in_order.each { |request| refuse_if_too_old(request, now_ns) } # A failed request is not written.
      @tickets.after_reconnect(now_ns)
    end

    # Handles a lost connection. Discards abandoned requests, and times out any acquire requests
    # whose deadline has passed.
    def connection_lost(reason, now_ns)
      address = @link.endpoint.to_s
      log(:info, "disconnected from #{address}: #{reason}")
      notify(:disconnected, address:, reason:)
      @requests.forget_given_up
      finish_close_if_answered(now_ns)
      waiting = @requests.in_order + @tickets.in_order.filter_map(&:acquire)
      waiting.each { |request| end_wait_if_over(request, now_ns) if request.acquire? && !request.settled }
    end

    # Called when every endpoint has been tried without success. If authentication failed, the
    # client retries only if it has pending release or cancel requests. Without any, it stays
    # disconnected until the program makes another call.
    def round_failed(error, now_ns)
      auth = error.is_a?(AuthError)
      @link.again(now_ns) unless auth
      return auth ? finish_close(now_ns) : @close_timer.round_failed if @is_closing
      return opening_failed(error, now_ns) if @opening

      log(@round_failure ? :debug : :warn, error.message)
      @round_failure = error
      return unless auth

      refused(error, now_ns)
      @requests.forget_outlived(now_ns)
      @link.rest(@requests.undoing? ? now_ns + (CLIENT_AUTH_RETRY_MS * NS_PER_MS) : NEVER)
    end

    # Handles the error that a server sends before it closes the connection.
    def connection_refused(code, text, now_ns)
      case code
      when ERROR_TAKEN_OVER
        log(:warn, text)
        return finish("a newer client took over: #{text}", now_ns, reason: :taken_over)
      when ERROR_BAD_FRAME then settle_unanswered(ProtocolError.new(text), now_ns)
      when ERROR_AUTH_FAILED then refused(AuthError.new(text), now_ns)
      end
      heed(@link.reconnect(text, now_ns), now_ns)
    end
  end
end
