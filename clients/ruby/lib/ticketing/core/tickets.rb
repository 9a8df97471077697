# frozen_string_literal: true

module Ticketing
  # The core's record of a granted lock. Only the client's thread modifies this record. Programs
  # access it through a {Ticket}.
  class HeldTicket
    include Constants
    include Alarm

    # The display name for each state, used in error messages.
    STATES = { confirming: 'not confirmed', held: 'held', releasing: 'being released', released: 'released',
               lost: 'lost', handed_over: 'handed over' }.freeze

    attr_reader :token, :keys, :shown_keys, :lease_ms, :acquire_id
    attr_accessor :state, :expires_ns, :granted_ns, :auto_extend, :lost_reason
    # The pending request that will return this ticket to the caller, if any.
    attr_accessor :acquire
    # `extend_ns` is the time of the next automatic renewal. `extending` is the extend request in
    # flight, and `deferred` holds the extend requests that are waiting for it to finish.
    attr_accessor :extend_ns, :extending, :deferred
    # True if the client has shut down, or if the server has reported that the ticket no longer
    # exists. In either case, no more requests are sent for this ticket.
    attr_accessor :gone_on_server
    # True once a forbidden renewal has been logged, so that retries stay quiet.
    attr_accessor :refusal_logged
    # `release` is the ticket's release request, and `release_waiters` lists the calls that are
    # waiting for it. `release_error` is set if the release fails.
    attr_accessor :release, :release_waiters, :release_error
    # True once the server has answered the release request.
    attr_accessor :release_answered
    # The blocks to call when the ticket is lost.
    attr_accessor :listeners
    # Why the lease ran out, for messages.
    attr_accessor :expiry_cause
    # Since the last confirmed renewal: how late the renewals were sent in all, and whether a round of
    # connection attempts has failed.
    attr_accessor :renewals_late_ns, :was_offline
    # True if renewal was turned off because the program no longer refers to the ticket.
    attr_accessor :forgotten

    # Creates a ticket from an acquire or adopt request.
    def initialize(token, request, now_ns)
      @token = token
      @keys = request.keys
      @shown_keys = request.shown_keys
      @lease_ms = request.lease_ms
      @auto_extend = request.auto_extend
      @acquire_id = request.id
      @acquire = request
      @granted_ns = now_ns
      @state = :confirming
      @expires_ns = 0
      @extend_ns = NEVER
      @renewals_late_ns = 0
      @deferred = []
      @release_waiters = []
      @listeners = []
      @due_ns = nil
    end

    def held?
      @state == :held
    end

    # Whether the ticket must be considered lost at the given time.
    def lost?(now_ns)
      @state == :lost || (@state == :held && now_ns >= @expires_ns)
    end

    def lost_error
      reason = @lost_reason || :expired
      text = "the ticket for #{Arguments.quoted(@shown_keys)} with token #{@token} is lost (#{reason})"
      LostError.new(@expiry_cause ? "#{text}: #{@expiry_cause}" : text, reason:)
    end

    def not_held_error
      NotHeldError.new("the ticket for #{Arguments.quoted(@shown_keys)} is #{STATES[@state]}")
    end
  end

  # Manages a client's tickets.
  class TicketTable
    include Constants

    # How long the client remembers an expired ticket, so that it can recognise a late `dropped`
    # notification from the server.
    EXPIRED_KEPT_NS = 60 * Core::NS_PER_S
    RELEASABLE = %i[held lost confirming].freeze
    private_constant :EXPIRED_KEPT_NS, :RELEASABLE

    # Has as its keys the tickets that `close` has marked as lost, and whose work may still be running.
    attr_reader :unreleased

    def initialize(core)
      @core = core
      @held = {}
      @expired = {}
      @unreleased = {}.compare_by_identity
    end

    # Whether one ticket has held one of a request's keys ever since the request was made.
    def held_since?(request, now_ns)
      index_keys(now_ns) unless @indexed_ns && @indexed_ns > request.called_ns
      request.keys.any? do |key|
        tokens = @tokens.fetch(key, [])
        tokens.shift until tokens.empty? || @held.key?(tokens.first)
        tokens.any? && @held[tokens.first].granted_ns <= request.called_ns
      end
    end

    def token?(token)
      @held.key?(token)
    end

    def empty?
      @held.empty?
    end

    # Returns the tickets that are held or being confirmed, in ascending token order.
    def in_order
      @held.values.sort_by(&:token)
    end

    # Handles a grant for an acquire request whose caller is still waiting.
    def granted(request, token, waited_ms, now_ns)
      ticket = add(token, request, now_ns)
      lease_ns = ticket.lease_ms * Core::NS_PER_MS
      waited_ns = waited_ms * Core::NS_PER_MS
      margin = margin_ns(waited_ns + lease_ns)
      if margin * CLIENT_LONG_WAIT_DIVISOR > lease_ns
        send_extend(ticket, ticket.lease_ms, :confirming, now_ns)
        @core.deadlines.set(request, request.timeout_at_ns) # The caller is still waiting.
        return
      end
      # A server with a fast clock overstates the wait, but the lease can't begin in the future.
      begin_ns = request.queued_ns + waited_ns
      ticket.expires_ns = [begin_ns - margin, now_ns - margin_ns(lease_ns)].min + lease_ns
      ticket.extend_ns = next_extend_ns(ticket, [begin_ns, now_ns].min) if ticket.auto_extend
      deliver(ticket, now_ns)
    end

    # Completes an adopt call after the server has replied successfully. Adopt calls are sent to the
    # server as extend requests.
    def adopted(request, lease_ms, now_ns)
      if token?(request.token)
        return @core.requests.fail(request, NotHeldError.new("this client already holds token #{request.token}"))
      end

      ticket = add(request.token, request, now_ns)
      update_expiry(ticket, request.queued_ns, lease_ms)
      deliver(ticket, now_ns)
    end

    # Called when a ticket needs renewing or has expired.
    def on_deadline(ticket, now_ns)
      return if mark_lost_if_expired(ticket, now_ns)

      send_auto_extend(ticket, now_ns) if now_ns >= ticket.extend_ns && ticket.extending.nil?
      schedule_deadline(ticket)
    end

    # Marks the ticket as lost if it has expired. Returns whether it is lost.
    def mark_lost_if_expired(ticket, now_ns)
      if ticket.held? && now_ns >= ticket.expires_ns
        @expired.shift until @expired.empty? || ticket.expires_ns - @expired.first.last.expires_ns <= EXPIRED_KEPT_NS
        @expired[ticket.token] = ticket
        ticket.expiry_cause = ExpiryCause.of(ticket, now_ns)
        mark_lost(ticket, :expired)
      end
      ticket.state == :lost
    end

    # Checks each held ticket after a reconnect by sending an extend request. Tickets are checked in
    # token order, and those with an extend request already in flight are skipped.
    def revalidate_tickets(now_ns)
      in_order.each do |ticket|
        next if mark_lost_if_expired(ticket, now_ns) || ticket.extending

        send_auto_extend(ticket, now_ns)
        schedule_deadline(ticket)
      end
    end

    # Records that a round of connection attempts has failed, so that no expiry is blamed on the program.
    def note_outage
      @held.each_value { |ticket| ticket.was_offline = true }
    end

    # Stops renewing a ticket that the program no longer refers to, unless the ticket has an
    # `on_lost` callback.
    def on_garbage_collected(ticket, now_ns)
      return if mark_lost_if_expired(ticket, now_ns) || !ticket.held?

      ticket.forgotten ||= ticket.auto_extend
      ticket.auto_extend = false
      ticket.extend_ns = NEVER
      schedule_deadline(ticket)
      left_s = ((ticket.expires_ns - now_ns) / Core::NS_PER_S.to_f).round(3)
      @core.log(:warn, "the ticket for #{Arguments.quoted(ticket.shown_keys)} with token #{ticket.token} was " \
                       "dropped without a release: it is no longer renewed and ends in #{left_s} s")
    end

    # Handles a notification from the server that a ticket has expired or was released by someone
    # else. Notifications for unknown tokens are ignored.
    def dropped(token, reason, now_ns)
      if (ticket = @held[token])
        ticket.gone_on_server = true
        ticket.expiry_cause = ExpiryCause.of(ticket, now_ns) if reason == :lease_over && ticket.held?
        mark_lost(ticket, reason)
      elsif (ticket = @expired.delete(token))
        ticket.gone_on_server = true
      end
    end

    # Releases a ticket. Repeated calls get the same result as the first.
    def release(ticket, call, now_ns)
      is_lost = mark_lost_if_expired(ticket, now_ns)
      if ticket.release && !ticket.release.settled
        ticket.release_waiters << call if call
        @core.link.start(now_ns) # After an auth error, the link may be idle.
      elsif ticket.release then @core.settle_call(call, error: ticket.release_error)
      elsif is_lost && (ticket.gone_on_server || @core.ended?)
        @core.settle_call(call, error: ticket.lost_error)
      elsif RELEASABLE.include?(ticket.state)
        ticket.release_waiters << call if call
        send_release(ticket, now_ns)
      else
        @core.settle_call(call)
      end
    end

    # Handles the reply to a release request. If the request was resent, "not held" is taken to mean
    # that an earlier attempt succeeded.
    def on_release_reply(request, released, now_ns)
      request.ticket.release_answered = true
      return if request.settled
      return complete_release(request, nil, now_ns) if released || request.send_count > 1

      request.ticket.lost_reason ||= :not_held
      complete_release(request, request.ticket.lost_error, now_ns)
    end

    # Completes a release request and notifies all waiting callers. If the ticket was already marked
    # as lost, its state does not change.
    def complete_release(request, error, now_ns)
      ticket = request.ticket
      @core.requests.settle(request)
      ticket.release_error ||= error
      if ticket.state == :releasing
        ticket.state = :released
        if @core.settings.observed && !ticket.release_error
          @core.notify(:released, keys: ticket.shown_keys, token: ticket.token,
                                  held: (now_ns - ticket.granted_ns) / Core::NS_PER_S.to_f)
        end
      end
      notify_release_waiters(ticket, ticket.release_error)
    end

    # Delivers a result to every caller that is waiting for the ticket to be released. This can
    # happen before the server has answered the release request. If the ticket was lost before its
    # release, the loss outranks `error`.
    def notify_release_waiters(ticket, error)
      calls = ticket.release_waiters
      @core.settle_call(calls.shift, error: ticket.release_error || error) until calls.empty?
    end

    # Marks all tickets as lost when the client shuts down. If `released_later` is true, the client
    # can still send release requests for them afterwards.
    def mark_all_lost(reason, released_later: false)
      in_order.each do |ticket|
        ticket.gone_on_server = !released_later
        mark_lost(ticket, reason)
      end
    end

    private

    # Collects the tokens that hold each key, longest holder first. Only the warning about a long wait
    # needs them, and one index serves all calls that began before it.
    def index_keys(now_ns)
      @indexed_ns = now_ns
      @tokens = {}
      @held.values.sort_by(&:granted_ns).each { |ticket| ticket.keys.each { |key| (@tokens[key] ||= []) << ticket.token } }
    end

    # Returns the clock drift allowance for the given duration: 0.2 %, rounded up.
    def margin_ns(sum_ns)
      ((sum_ns * CLIENT_EXPIRY_MARGIN_PER_MILLE) + 999) / 1000
    end

    def add(token, request, now_ns)
      ticket = HeldTicket.new(token, request, now_ns)
      request.ticket = ticket
      @held[token] = ticket
    end

    def deliver(ticket, now_ns)
      request = ticket.acquire
      if now_ns >= ticket.expires_ns
        ticket.lost_reason = :expired
        ticket.expiry_cause = ExpiryCause::LATE_GRANT
        remove(ticket, :lost)
        return @core.requests.fail(request, ticket.lost_error)
      end
      ticket.state = :held
      ticket.granted_ns = now_ns
      ticket.acquire = nil
      schedule_deadline(ticket)
      if @core.settings.observed
        @core.notify(:granted, keys: ticket.shown_keys, token: ticket.token,
                               waited: (now_ns - request.called_ns) / Core::NS_PER_S.to_f)
      end
      @core.requests.settle(request, value: ticket)
    end

    def schedule_deadline(ticket)
      due_ns = ticket.held? ? ticket.expires_ns : NEVER
      due_ns = [due_ns, ticket.extend_ns].min unless ticket.extending
      @core.deadlines.set(ticket, due_ns) if due_ns != ticket.due_ns
    end

    def next_extend_ns(ticket, from_ns)
      ticket.auto_extend ? from_ns + (ticket.lease_ms * Core::NS_PER_MS / CLIENT_EXTEND_DIVISOR) : NEVER
    end

    def update_expiry(ticket, queued_ns, lease_ms)
      left_ns = lease_ms * Core::NS_PER_MS
      ticket.expires_ns = [ticket.expires_ns, queued_ns + left_ns - margin_ns(left_ns)].max
      ticket.extend_ns = next_extend_ns(ticket, queued_ns)
      ticket.renewals_late_ns = 0
      ticket.was_offline = false
    end

    # Marks the ticket as lost. Each of its pending calls and listeners is notified exactly once.
    def mark_lost(ticket, reason)
      ticket.lost_reason = reason
      error = ticket.lost_error
      if ticket.acquire
        remove(ticket, :lost)
        @core.requests.fail(ticket.acquire, error)
        ticket.acquire = nil
        return fail_extends(ticket, error)
      end
      @core.log(:warn, error.message) unless reason == :closed # The program closed the client, so it needs no warning.
      @core.notify(:lost, keys: ticket.shown_keys, token: ticket.token, reason:)
      remove(ticket, :lost)
      fail_extends(ticket, error)
    end

    # Fails the pending extend requests for a ticket that is no longer held.
    def fail_extends(ticket, error)
      if (extending = ticket.extending)
        @core.requests.fail(extending, error)
        @core.requests.withdraw(extending)
        ticket.extending = nil
      end
      fail_deferred(ticket, error)
    end

    # Stops tracking a ticket that is no longer held, and records its new state.
    def remove(ticket, state)
      ticket.state = state
      @held.delete(ticket.token)
      ticket.extend_ns = NEVER
      @core.deadlines.clear(ticket)
      return if ticket.listeners.empty?

      @core.emit(Effects::TicketLost.new(ticket.listeners, ticket.lost_reason)) if state == :lost
      ticket.listeners = []
    end

    def send_release(ticket, now_ns)
      if ticket.state == :lost
        @expired.delete(ticket.token)
        @unreleased.delete(ticket)
        ticket.release_error = ticket.lost_error
      else
        remove(ticket, :releasing)
        # Don't fail an extend request that is already in flight. It reaches the server before the
        # release and will get its own reply.
        @core.requests.fail(ticket.deferred.shift, ticket.not_held_error) until ticket.deferred.empty?
      end
      issue_release(ticket, now_ns)
    end

    def issue_release(ticket, now_ns)
      request = Request.new(OP_RELEASE, nil, now_ns)
      request.ticket = ticket
      request.lease_ms = ticket.lease_ms
      ticket.release = request
      request.id = @core.requests.take_id
      request.frame = Wire::Frames.release(request.id, ticket.token, ticket.keys.first)
      timeout_at_ns = [ticket.expires_ns, now_ns + (CLIENT_RELEASE_BOUND_MS_MIN * Core::NS_PER_MS)].max
      request.timeout_at_ns = [timeout_at_ns, now_ns + @core.settings.reply_timeout_ns].min
      @core.deadlines.set(request, request.timeout_at_ns)
      @core.requests.issue(request, now_ns)
    end
  end
end
