# frozen_string_literal: true

module Ticketing
  # The part of the core that applies each server reply to its request or ticket.
  class Core
    DROP_REASONS = { DROP_LEASE_OVER => :lease_over, DROP_OPERATOR => :operator,
                     DROP_OTHER_CLIENT => :other_client }.freeze
    # Maps each request-level error code to its exception class.
    ABOUT_A_REQUEST = { ERROR_BAD_FRAME => ProtocolError, ERROR_LEASE_TOO_LONG => InvalidArgumentError,
                        ERROR_FORBIDDEN => AuthError, ERROR_UPGRADE_PENDING => InvalidArgumentError }.freeze
    private_constant :DROP_REASONS, :ABOUT_A_REQUEST

    # Formats an error frame as a human-readable message.
    def self.describe_error(code, text)
      name = ERRORS.fetch(code).first.to_s
      text.empty? ? name : "#{name}: #{Arguments.sanitised(text)}"
    end

    private

    # Handles one reply. Returns true if the client must reconnect. Raises Malformed if the reply is
    # invalid.
    def read_reply(reply, now_ns)
      case reply.op
      when REPLY_GRANTED then read_granted(reply, now_ns)
      when REPLY_RELEASED
        @tickets.on_release_reply(@requests.take_pending(reply.id) { |r| r.op == OP_RELEASE }, true, now_ns)
      when REPLY_EXTENDED then read_extended(reply, now_ns)
      when REPLY_NOT_HELD then read_not_held(reply, now_ns)
      when REPLY_TIMED_OUT then read_timed_out(reply, now_ns)
      when REPLY_CANCELLED then read_cancelled(reply, now_ns)
      when REPLY_PING then @requests.settle(@requests.take_pending(reply.id) { |r| r.op == OP_PING })
      when REPLY_DROPPED
        Wire::Checks.drop_reason(reply.code)
        @tickets.dropped(reply.token, DROP_REASONS[reply.code], now_ns)
      when REPLY_HOLDERS
        @requests.settle(@requests.take_pending(reply.id) { |r| r.op == OP_INSPECT }, value: reply.tail)
      when REPLY_OVERLOADED then read_overloaded(reply)
      when REPLY_ERROR then return read_error(reply, now_ns)
      else raise Wire::Malformed, "unexpected frame #{reply.op.chr} after the handshake"
      end
      false
    end

    def read_granted(reply, now_ns)
      if reply.token.zero? || @tickets.token?(reply.token)
        raise Wire::Malformed, "token #{reply.token} is not valid for a new ticket"
      end

      request = @requests.take_pending(reply.id, &:acquire?)
      @link.service.granted(reply.token, request.send_count)
      # If the request was abandoned, a cancel is already in flight and will release the ticket.
      return if request.settled
      return @tickets.granted(request, reply.token, reply.ms, now_ns) unless request.cancelled

      end_wait(request, TimeoutError.new("#{wait_ended(request)}: no server answered in time"), now_ns)
    end

    def read_cancelled(reply, now_ns)
      acquire = @requests.remove(@requests.take_pending(reply.id) { |r| r.op == OP_CANCEL }.acquire_id)
      end_wait(acquire, TimeoutError.from_server(wait_ended(acquire)), now_ns) if acquire && !acquire.settled
    end

    def read_timed_out(reply, now_ns)
      request = @requests.take_pending(reply.id, &:acquire?)
      return if request.settled

      if request.wait_ms == WAIT_MS_TRY
        why = 'it has a holder, a waiter is ahead, or grants are paused'
        return @requests.fail(request, HeldError.new("#{Arguments.quoted(request.shown_keys)} is not available: #{why}"))
      end

      end_wait(request, TimeoutError.from_server(wait_ended(request)), now_ns)
    end

    def end_wait(request, error, now_ns)
      notify(:timed_out, keys: request.shown_keys, waited: (now_ns - request.called_ns) / NS_PER_S.to_f)
      @requests.fail(request, error)
    end

    def wait_ended(request)
      "the wait for #{Arguments.quoted(request.shown_keys)} ended after #{request.wait_ms / 1000.0} s"
    end

    def read_overloaded(reply)
      request = @requests.take_pending(reply.id, &:acquire?)
      text = "the server has no room for #{Arguments.quoted(request.shown_keys)} now"
      @requests.fail(request, OverloadedError.new(text))
    end

    def read_not_held(reply, now_ns)
      request = @requests.take_pending(reply.id) { |r| r.op == OP_RELEASE || r.op == OP_EXTEND }
      if request.op == OP_RELEASE then @tickets.on_release_reply(request, false, now_ns)
      elsif request.purpose == :adopting
        text = "no ticket with token #{request.token} holds #{Arguments.quoted(request.shown_keys)}"
        @requests.fail(request, NotHeldError.new(text))
      else
        @tickets.on_not_held(request, now_ns)
      end
    end

    def read_extended(reply, now_ns)
      request = @requests.take_pending(reply.id) { |r| r.op == OP_EXTEND }
      if request.purpose != :adopting then @tickets.on_extended(request, reply.ms, now_ns)
      elsif !request.settled then @tickets.adopted(request, reply.ms, now_ns)
      end
    end

    def read_error(reply, now_ns)
      return @requests.match(reply.id) && true if reply.code == ERROR_NOT_SERVING # It had no effect and is resent.

      kind = ABOUT_A_REQUEST[reply.code]
      raise Wire::Malformed, "#{ERRORS[reply.code].first} about request #{reply.id}" unless kind

      request = @requests.take_pending(reply.id)
      error = kind.new(Core.describe_error(reply.code, reply.tail))
      log_refused_renewal(request, error) if reply.code == ERROR_FORBIDDEN
      if request.op == OP_RELEASE then @tickets.complete_release(request, error, now_ns) unless request.settled
      elsif request.op == OP_EXTEND && request.ticket then @tickets.on_extend_failed(request, error, now_ns)
      else
        @requests.fail(request, error)
      end
      reply.code == ERROR_BAD_FRAME
    end

    # If the request is an automatic renewal, says why its ticket is going to expire.
    def log_refused_renewal(request, error)
      ticket = request.ticket
      return if request.op != OP_EXTEND || request.purpose == :caller || ticket.nil? || ticket.refusal_logged

      ticket.refusal_logged = true
      log(:warn, "could not renew the ticket for #{Arguments.quoted(ticket.shown_keys)}: #{error.message}")
    end
  end
end
