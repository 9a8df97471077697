# frozen_string_literal: true

module Ticketing
  # Encodes requests and decodes replies with the client's own code, under the spec's names.
  # Values are Integers or binary Strings, except for `keys`, which is an Array of binary Strings.
  module Codec
    include Constants

    # The method of Wire::Frames for each request, and its arguments.
    ENCODERS = {
      acquire: %i[acquire request_id wait_ms lease_ms key],
      acquire_set: %i[acquire_set request_id wait_ms lease_ms keys],
      acquire_limited: %i[acquire_limited request_id wait_ms lease_ms limit key],
      inspect: %i[inspect_key request_id key],
      release: %i[release request_id token key],
      extend: %i[extend_lease request_id token lease_ms key],
      cancel: %i[cancel request_id acquire_id key],
      ping: %i[ping echo]
    }.freeze
    # The name of each reply, and the member of Wire::Reply that has each of its fields.
    REPLIES = {
      REPLY_WELCOME => [:welcome,
                        { role: :code, keepalive_s: :keepalive_s, fingerprint: :fingerprint, proof: :proof, leader: :tail }],
      REPLY_GRANTED => [:granted, { request_id: :id, token: :token, waited_ms: :ms }],
      REPLY_TIMED_OUT => [:timed_out, { request_id: :id }],
      REPLY_OVERLOADED => [:overloaded, { request_id: :id }],
      REPLY_RELEASED => [:released, { request_id: :id }],
      REPLY_NOT_HELD => [:not_held, { request_id: :id }],
      REPLY_EXTENDED => [:extended, { request_id: :id, lease_ms: :ms }],
      REPLY_CANCELLED => [:cancelled, { request_id: :id }],
      REPLY_DROPPED => [:dropped, { token: :token, reason: :code }],
      REPLY_HOLDERS => [:holders, { request_id: :id }],
      REPLY_LEADER => [:leader, { leader: :tail }],
      REPLY_ERROR => [:error, { request_id: :id, code: :code, text: :tail }],
      REPLY_PING => [:ping, { echo: :id }]
    }.freeze

    module_function

    # Returns a client's frame, including its header.
    def encode_request(name, values)
      return hello(values) if name == :hello

      method, *arguments = ENCODERS.fetch(name)
      Wire::Frames.public_send(method, *values.fetch_values(*arguments))
    end

    # Returns the name and values of a server's frame. Raises Wire::Malformed if the client wouldn't
    # accept it.
    def decode_reply(wire)
      reader = Wire::ReplyReader.new
      reader.add(wire)
      reply = reader.next
      raise Wire::Malformed, 'not one whole frame' if !reply || reader.next

      check(reply)
      name, members = REPLIES.fetch(reply.op)
      values = members.transform_values { |member| reply[member] }
      [name, name == :holders ? values.merge(inspection_values(reply.tail)) : values]
    end

    # Returns the client's hello, with the given MAC in place of the one that it computed.
    def hello(values)
      identity = Wire::Handshake.identity(*values.fetch_values(:version, :client_id, :connection, :client_nonce))
      inputs = ['', '', identity, values.fetch(:label)]
      Wire::Handshake.hello(*inputs).sub(Wire::Handshake.mac(*inputs)) { values.fetch(:mac) }
    end

    # The reader leaves these checks to the core.
    def check(reply)
      case reply.op
      when REPLY_WELCOME then Wire::Checks.welcome(reply.code, reply.keepalive_s)
      when REPLY_DROPPED then Wire::Checks.drop_reason(reply.code)
      when REPLY_ERROR then Wire::Checks.error_code(reply.code)
      end
    end

    # Encodes the decoded holders again, so that a value that was misread shows in the bytes.
    def inspection_values(found)
      oldest = found.holders.map do |holder|
        limit = holder.limit || HOLDER_LIMIT_SHARED
        [holder.token, limit, (holder.remaining * 1000).round, holder.label.bytesize].pack('Q>nNC') << holder.label.b
      end
      { holders: found.holder_count, waiters: found.waiter_count, paused_ms: (found.paused_for * 1000).round,
        oldest: oldest.join.b }
    end
  end
end
