# frozen_string_literal: true

module Ticketing
  # A single request. Its id and bytes stay the same when it is resent.
  class Request
    include Constants
    include Alarm

    # The purpose of an extend request, which determines how its reply is handled. It is `:caller`
    # for an explicit call, `:renewal` for an automatic renewal, `:confirming` to confirm a grant
    # after a long wait, or `:adopting` to adopt a ticket.
    attr_accessor :purpose
    # When the request was last queued, how many times it has been sent, and which connection it was
    # last sent on.
    attr_accessor :queued_ns, :sendings, :sent_serial
    # The request's deadline, and the time at which to log a warning about a long wait.
    attr_accessor :bound_ns, :warn_ns, :waited_long
    # `ticket` is the ticket associated with this request. For an adopt request, `token` identifies
    # the ticket to adopt. For a cancel request, `acquire_id` identifies the acquire request to
    # cancel.
    attr_accessor :ticket, :token, :acquire_id
    attr_accessor :id, :frame, :call, :settled, :keys, :shown_keys, :wait_ms, :lease_ms, :auto_extend
    attr_reader :op, :called_ns

    def initialize(operation, call, now_ns)
      @op = operation
      @call = call
      @called_ns = now_ns
      @purpose = :caller
      @bound_ns = @warn_ns = NEVER
      @sendings = 0
      @settled = false
      @due_ns = nil
    end

    def acquire?
      @op == OP_ACQUIRE || @op == OP_ACQUIRE_SET || @op == OP_ACQUIRE_LIMITED
    end

    def always_resent?
      @op == OP_RELEASE || @op == OP_CANCEL
    end
  end

  # Tracks the unanswered requests.
  class Requests
    include Constants

    attr_reader :long_waits

    def initialize(core)
      @core = core
      @long_waits = LongWaits.new
      @last_id = 0
      @unanswered = {}
      @undoing = 0
    end

    # Returns the next request id. The counter is not reset when the client reconnects.
    def take_id
      @last_id += 1
    end

    # Returns the unanswered requests in id order. Ids only increase, so the Hash's insertion order
    # is also id order.
    def in_order
      @unanswered.values
    end

    def empty?
      @unanswered.empty?
    end

    def take_all
      all = in_order
      @unanswered.clear
      @undoing = 0
      all
    end

    # Queues a request, which is sent as soon as a connection is ready.
    def issue(request, now_ns)
      @unanswered[request.id] = request
      @undoing += 1 if request.always_resent?
      link = @core.link
      if link.ready?
        request.queued_ns = now_ns
        link.outgoing << request
      else
        link.start(now_ns)
      end
      request
    end

    # Discards abandoned requests after a disconnect, because their replies can no longer arrive.
    def forget_given_up
      @unanswered.delete_if { |_, request| request.settled && !request.always_resent? }
    end

    def forget(id)
      @undoing -= 1 if @unanswered.delete(id)&.always_resent?
    end

    # Returns the request that matches a reply. Raises Malformed if there is none, or if the reply
    # is not valid for that kind of request.
    def match(id)
      request = @unanswered[id]
      return request if request && request.sent_serial == @core.link.serial && (!block_given? || yield(request))

      raise Wire::Malformed, "unexpected reply to request #{id}"
    end

    # Removes and returns the request that matches a reply.
    def answered(id, &allowed)
      request = match(id, &allowed)
      forget(id)
      @core.link.answered = true
      @core.deadlines.clear(request)
      request
    end

    # Delivers a request's result to its caller. Does nothing if the request already has a result.
    def settle(request, value: nil, error: nil)
      return if request.settled

      request.settled = true
      @long_waits.remove(request) if request.waited_long
      @core.deadlines.clear(request) if request.due_ns
      return unless request.call

      @core.emit(Effects::Settled.new(request.call, value, error))
      request.call = nil
    end

    def fail(request, error)
      settle(request, error:)
    end

    # Whether any release or cancel request is unanswered.
    def undoing?
      @undoing.positive?
    end

    # Discards the requests whose ticket or waiter must already have expired on the server.
    def forget_outlived(now_ns)
      in_order.each do |request|
        for_ms = [request.lease_ms || 0, CLIENT_AUTH_RETRY_FOR_MS_MIN].max
        # If the ticket was extended, its remaining time may be longer than its original lease.
        end_ns = [request.called_ns + (for_ms * Core::NS_PER_MS), request.ticket&.expires_ns || 0].max
        forget(request.id) if now_ns >= end_ns
      end
    end

    # Drops an abandoned request, unless its reply can still arrive on this connection.
    def withdraw(request)
      link = @core.link
      return if request.sendings.positive? && request.sent_serial == link.serial && link.ready?

      forget(request.id)
    end
  end
end
