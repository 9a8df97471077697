# frozen_string_literal: true

module Ticketing
  module Wire
    # A decoded server frame. The opcode determines which fields are set and what they mean.
    #
    # - `id` is the request id, or the value echoed in reply to a ping.
    # - `ms` is the time spent waiting, or the lease duration.
    # - `code` is the server's role, the reason a ticket was dropped, or an error code.
    # - `tail` is the leader's address, an error message, or an Inspection.
    Reply = Struct.new(:op, :id, :token, :ms, :code, :tail, :keepalive_s, :fingerprint, :proof)

    # Splits a server's byte stream into replies. It buffers at most one read and one incomplete frame.
    class ReplyReader
      include Constants

      def initialize
        @data = String.new(encoding: Encoding::BINARY)
        @at = 0
      end

      def add(data)
        @at == @data.bytesize ? @data.clear : @data = @data.byteslice(@at..)
        @at = 0
        @data << data
      end

      # Returns the next complete frame, or nil if there is none yet. Raises Malformed at the first
      # byte that violates the protocol.
      def next
        left = @data.bytesize - @at
        return if left < 1

        # One call decodes the two most frequent replies. Fields beyond the frame are not used.
        op, length, id, token, ms = @data.unpack('CnQ>Q>N', offset: @at)
        check_header(op, length)
        return if !length || HEADER_BYTES + length > left

        @at += HEADER_BYTES + length
        return Reply.new(op, id, token, ms) if op == REPLY_GRANTED
        return Reply.new(op, id) if op == REPLY_RELEASED

        parse(op, @data.byteslice(@at - length, length))
      end

      private

      # The length is nil if the header is incomplete.
      def check_header(operation, length)
        low, high = SERVER_BODY_BYTES[operation]
        raise Malformed, format('op 0x%02x is unknown', operation) unless low
        return if !length || (length >= low && length <= high)

        raise Malformed, "a body of #{length} bytes, but #{operation.chr} needs #{low} to #{high}"
      end

      def parse(operation, body)
        case operation
        when REPLY_EXTENDED
          id, ms = body.unpack('Q>N')
          Reply.new(operation, id, nil, ms)
        when REPLY_DROPPED
          token, code = body.unpack('Q>C')
          Reply.new(operation, nil, token, nil, code)
        when REPLY_ERROR
          id, code, text = body.unpack('Q>Ca*')
          Reply.new(operation, id, nil, nil, code, text)
        when REPLY_LEADER then Reply.new(operation, nil, nil, nil, nil, body)
        when REPLY_WELCOME
          role, keepalive_s, fingerprint, proof, leader = body.unpack('Cna32a32a*')
          Reply.new(operation, nil, nil, nil, role, leader, keepalive_s, fingerprint, proof)
        when REPLY_HOLDERS
          id, holder_count, waiter_count, paused_ms, oldest = body.unpack('Q>NNNa*')
          holders = Holders.parse(oldest)
          found = Inspection.new(holders:, holder_count:, waiter_count:, paused_for: paused_ms / 1000.0)
          Reply.new(operation, id, nil, nil, nil, found)
        else Reply.new(operation, body.unpack1('Q>'))
        end
      end
    end

    # The entries at the end of a `holders` reply.
    module Holders
      include Constants

      module_function

      def parse(rest)
        holders = []
        until rest.empty?
          raise Malformed, "more than #{INSPECT_HOLDERS_MAX} holders are listed" if holders.size == INSPECT_HOLDERS_MAX

          token, limit, remaining_ms, length, rest = rest.unpack('Q>nNCa*')
          raise Malformed, 'a holder is cut off' unless token && limit && remaining_ms && length && length <= rest.bytesize

          holders << holder(token, limit, remaining_ms, rest.slice!(0, length))
        end
        holders
      end

      def holder(token, limit, remaining_ms, label)
        raise Malformed, 'a holder has a limit of 0' if limit.zero?
        raise Malformed, "the label #{label.dump} is not valid" unless Checks.label?(label)

        Holder.new(token:, limit: (limit unless limit == HOLDER_LIMIT_SHARED), remaining: remaining_ms / 1000.0,
                   label: label.force_encoding(Encoding::UTF_8))
      end
    end

    # Validates the values of a frame's fields.
    module Checks
      include Constants

      module_function

      def welcome(role, keepalive_s)
        raise Malformed, "role #{role} is unknown" if role > ROLE_UNKNOWN
        return if keepalive_s.between?(KEEPALIVE_S_MIN, KEEPALIVE_S_MAX)

        raise Malformed, "keepalive_s #{keepalive_s} is not #{KEEPALIVE_S_MIN} to #{KEEPALIVE_S_MAX}"
      end

      # Whether the bytes fit into a label, and are UTF-8 without control characters.
      def label?(data)
        text = data.dup.force_encoding(Encoding::UTF_8)
        data.bytesize <= LABEL_BYTES_MAX && text.valid_encoding? && !text.match?(/\p{Cc}/)
      end

      def drop_reason(reason)
        return if reason.between?(DROP_LEASE_OVER, DROP_OTHER_CLIENT)

        raise Malformed, "reason #{reason} is unknown"
      end

      def error_code(code)
        raise Malformed, "code #{code} is unknown" unless ERRORS.key?(code)
      end
    end
  end
end
