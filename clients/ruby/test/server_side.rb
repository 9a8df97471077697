# frozen_string_literal: true

module Ticketing
  # Decodes requests and encodes replies, for tests that play the server.
  module ServerSide
    include Constants

    REQUESTS = {
      OP_HELLO => ['hello', 'CQ>Na16a32a*', %i[version client_id connection client_nonce mac label]],
      OP_ACQUIRE => ['acquire', 'Q>NNa*', %i[request_id wait_ms lease_ms key]],
      OP_ACQUIRE_SET => ['acquire_set', 'Q>NNa*', %i[request_id wait_ms lease_ms keys]],
      OP_ACQUIRE_LIMITED => ['acquire_limited', 'Q>NNna*', %i[request_id wait_ms lease_ms limit key]],
      OP_INSPECT => ['inspect', 'Q>a*', %i[request_id key]],
      OP_RELEASE => ['release', 'Q>Q>a*', %i[request_id token key]],
      OP_EXTEND => ['extend', 'Q>Q>Na*', %i[request_id token lease_ms key]],
      OP_CANCEL => ['cancel', 'Q>Q>a*', %i[request_id acquire_id key]],
      OP_PING => ['ping', 'Q>', %i[echo]]
    }.freeze
    REPLIES = {
      welcome: [REPLY_WELCOME, 'Cna32a32a*', %i[role keepalive_s fingerprint proof leader]],
      granted: [REPLY_GRANTED, 'Q>Q>N', %i[request_id token waited_ms]],
      timed_out: [REPLY_TIMED_OUT, 'Q>', %i[request_id]],
      overloaded: [REPLY_OVERLOADED, 'Q>', %i[request_id]],
      released: [REPLY_RELEASED, 'Q>', %i[request_id]],
      not_held: [REPLY_NOT_HELD, 'Q>', %i[request_id]],
      extended: [REPLY_EXTENDED, 'Q>N', %i[request_id lease_ms]],
      cancelled: [REPLY_CANCELLED, 'Q>', %i[request_id]],
      dropped: [REPLY_DROPPED, 'Q>C', %i[token reason]],
      holders: [REPLY_HOLDERS, 'Q>NNNa*', %i[request_id holders waiters paused_ms oldest]],
      leader: [REPLY_LEADER, 'a*', %i[leader]],
      error: [REPLY_ERROR, 'Q>Ca*', %i[request_id code text]],
      ping: [REPLY_PING, 'Q>', %i[echo]]
    }.freeze

    module_function

    # Returns a server's frame, including its header.
    def encode_reply(name, values)
      operation, format, fields = REPLIES.fetch(name)
      body = values.fetch_values(*fields).pack(format)
      [operation, body.bytesize].pack('Cn') << body
    end

    # Returns the name and the values of a client's frame. A set's `keys` stay encoded.
    def decode_request(frame)
      operation, length, body = frame.unpack('Cna*')
      unless length == body.bytesize && length.between?(*CLIENT_BODY_BYTES.fetch(operation))
        raise ArgumentError, "#{frame.dump} has a wrong length"
      end

      name, format, fields = REQUESTS.fetch(operation)
      [name, fields.zip(body.unpack(format)).to_h]
    end
  end
end
