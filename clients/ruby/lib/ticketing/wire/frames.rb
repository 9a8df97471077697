# frozen_string_literal: true

module Ticketing
  # The wire format: client frames, server replies and handshake hashes.
  module Wire
    include Constants

    # Raised for bytes that violate the protocol.
    class Malformed < StandardError; end

    # The frames that a client sends. Keys are binary strings.
    module Frames
      include Constants

      module_function

      def acquire(request_id, wait_ms, lease_ms, key)
        [OP_ACQUIRE, 16 + key.bytesize, request_id, wait_ms, lease_ms].pack('CnQ>NN') << key
      end

      # Encodes a request to acquire a set of keys. The keys must be sorted and distinct.
      def acquire_set(request_id, wait_ms, lease_ms, keys)
        tail = keys.reduce([keys.size].pack('C')) { |packed, key| packed << key.bytesize << key }
        [OP_ACQUIRE_SET, 16 + tail.bytesize, request_id, wait_ms, lease_ms].pack('CnQ>NN') << tail
      end

      def acquire_limited(request_id, wait_ms, lease_ms, limit, key)
        [OP_ACQUIRE_LIMITED, 18 + key.bytesize, request_id, wait_ms, lease_ms, limit].pack('CnQ>NNn') << key
      end

      def inspect_key(request_id, key)
        [OP_INSPECT, 8 + key.bytesize, request_id].pack('CnQ>') << key
      end

      def release(request_id, token, key)
        [OP_RELEASE, 16 + key.bytesize, request_id, token].pack('CnQ>Q>') << key
      end

      def cancel(request_id, acquire_id, key)
        [OP_CANCEL, 16 + key.bytesize, request_id, acquire_id].pack('CnQ>Q>') << key
      end

      def extend_lease(request_id, token, lease_ms, key)
        [OP_EXTEND, 20 + key.bytesize, request_id, token, lease_ms].pack('CnQ>Q>N') << key
      end

      def ping(echo)
        [OP_PING, 8, echo].pack('CnQ>')
      end
    end
  end
end
