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
    attr_accessor :queued_ns, :send_count, :sent_serial
    # Whether the call waits for the reply to a cancel, which would also release a grant.
    attr_accessor :cancelled
    # The request's deadline, and the time at which to log a warning about a long wait.
    attr_accessor :timeout_at_ns, :warn_ns, :waited_long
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
      @timeout_at_ns = @warn_ns = NEVER
      @send_count = 0
      @settled = false
      @due_ns = nil
    end

    def acquire?
      @op == OP_ACQUIRE || @op == OP_ACQUIRE_SET || @op == OP_ACQUIRE_LIMITED
    end

    # Whether this is a release or a cancel request, which is resent even if no caller waits for it.
    def cleanup?
      @op == OP_RELEASE || @op == OP_CANCEL
    end
  end

  # Tracks the unanswered requests.
  class RequestTable
    include Constants

    attr_reader :long_waits

    def initialize(core)
      @core = core
      @long_waits = LongWaits.new
      @last_id = 0
      @pending = {}
      @pending_cleanups = 0
    end

    # Returns the next request id. The counter is not reset when the client reconnects.
    def take_id
      @last_id += 1
    end

    # Returns the unanswered requests in id order. Ids only increase, so the Hash's insertion order
    # is also id order.
    def in_order
      @pending.values
    end

    def empty?
      @pending.empty?
    end

    def take_all
      all = in_order
      @pending.clear
      @pending_cleanups = 0
      all
    end

    # Queues a request, which is sent as soon as a connection is ready.
    def issue(request, now_ns)
      @pending[request.id] = request
      @pending_cleanups += 1 if request.cleanup?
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
    def drop_abandoned
      @pending.delete_if { |_, request| request.settled && !request.cleanup? }
    end

    def remove(id)
      request = @pending.delete(id)
      @pending_cleanups -= 1 if request&.cleanup?
      request
    end

    # Returns the request that matches a reply. Raises Malformed if there is none, or if the reply
    # is not valid for that kind of request.
    def match(id)
      request = @pending[id]
      return request if request && request.sent_serial == @core.link.serial && (!block_given? || yield(request))

      raise Wire::Malformed, "unexpected reply to request #{id}"
    end

    # Removes and returns the request that matches a reply.
    def take_pending(id, &allowed)
      request = match(id, &allowed)
      remove(id)
      @core.link.has_replied = true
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
    def pending_cleanup?
      @pending_cleanups.positive?
    end

    # Discards the requests whose ticket or waiter must already have expired on the server.
    def prune_cleanups(now_ns)
      in_order.each do |request|
        # After a stall, a release may not have timed out yet. It stays, so that a close can end it.
        next if request.op == OP_RELEASE && !request.settled

        for_ms = [request.lease_ms || 0, CLIENT_AUTH_RETRY_FOR_MS_MIN].max
        # If the ticket was extended, its remaining time may be longer than its original lease.
        end_ns = [request.called_ns + (for_ms * Core::NS_PER_MS), request.ticket&.expires_ns || 0].max
        remove(request.id) if now_ns >= end_ns
      end
    end

    # Drops an abandoned request, unless its reply can still arrive on this connection.
    def withdraw(request)
      link = @core.link
      return if request.send_count.positive? && request.sent_serial == link.serial && link.ready?

      remove(request.id)
    end
  end
end
