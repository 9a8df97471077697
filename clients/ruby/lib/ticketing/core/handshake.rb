# frozen_string_literal: true

module Ticketing
  # What a server has said about itself, with a valid proof. `slot` is from its greeting, and `secret`
  # is the one that it accepted.
  Welcome = Struct.new(:role, :keepalive_ns, :fingerprint, :leader, :slot, :secret)

  # Performs the client side of the handshake on one connection.
  class Handshake
    include Constants

    # The client id and the connection numbers, which all of a core's handshakes share.
    class Identity
      def initialize(settings)
        @client_id = settings.client_id
        @random = @needs_new_id = settings.random_id
        @hellos = 0
      end

      # Lets the next greeting change a random id again.
      def renew
        @needs_new_id = @random
      end

      # Returns the client id and the connection number of the hello that answers this greeting.
      def for_hello(greeting)
        # Copies from one snapshot have the same random numbers, but get different nonces.
        @client_id ^= greeting.byteslice(-8, 8).unpack1('Q>') if @needs_new_id
        @needs_new_id = false
        [@client_id, @hellos += 1]
      end
    end

    # The server's greeting once it is complete, and the secret of the hello.
    attr_reader :greeting, :secret

    # Parses the leader address sent by a server. Returns nil if the address is empty.
    def self.leader_endpoint(leader)
      return if leader.empty?

      Urls.address(leader) ||
        raise(Wire::Malformed, "the leader #{Arguments.sanitised(leader).dump} is not host:port")
    end

    def initialize(settings)
      @settings = settings
      @received = String.new(encoding: Encoding::BINARY)
    end

    # Buffers the server's greeting, and returns any bytes received after it. Raises Malformed if the
    # greeting is invalid, or ProtocolError if there is no common protocol version.
    def read_greeting(data)
      taken = [data.bytesize, GREETING_BYTES - @received.bytesize].min
      @received << data.byteslice(0, taken)
      unless Wire::Greeting.possible?(@received)
        hint = [0x15, 0x16].include?(@received.getbyte(0)) ? ' (it speaks TLS: use ticketings://)' : ''
        raise Wire::Malformed, "no greeting from a ticketing server#{hint}"
      end
      @greeting = checked(Wire::Greeting.new(@received)) if @received.bytesize == GREETING_BYTES
      data.byteslice(taken..)
    end

    # Returns the hello frame that answers the greeting.
    def hello(identity, secret)
      client_id, number = identity.for_hello(@received)
      @secret = secret
      @nonce = Wire::Handshake.client_nonce(@settings.seed, number)
      fields = Wire::Handshake.identity(PROTOCOL_VERSION, client_id, number, @nonce)
      Wire::Handshake.hello(secret, @received, fields, @settings.label)
    end

    # Returns a Welcome. Raises AuthError if the server can't be trusted, or Malformed if a field is
    # invalid.
    def check_welcome(reply)
      unless Wire::Handshake.same?(Wire::Handshake.proof(@secret, @received, @nonce, reply), reply.proof)
        raise AuthError, 'the server can\'t prove that it knows the shared secret'
      end
      if @settings.fingerprint && @settings.fingerprint != reply.fingerprint
        raise AuthError, "the server belongs to another cluster: its fingerprint is #{reply.fingerprint.unpack1('H*')}"
      end

      Wire::Checks.welcome(reply.code, reply.keepalive_s)
      leader = Handshake.leader_endpoint(reply.tail)
      raise Wire::Malformed, 'a follower did not name a leader' if reply.code == ROLE_FOLLOWER && leader.nil?

      Welcome.new(reply.code, reply.keepalive_s * Core::NS_PER_S, reply.fingerprint, leader, @greeting.slot, @secret)
    end

    # Returns the error for an error frame that arrived during the handshake.
    def refusal(code, text)
      kind = { auth: AuthError, protocol: ProtocolError }.fetch(ERRORS[code][1], ConnectionError)
      kind.new(code == ERROR_AUTH_FAILED ? explain_secret(text) : text)
    end

    private

    def checked(greeting)
      return greeting if greeting.common_version?

      raise ProtocolError, "no common version: the server speaks #{greeting.min_version} to #{greeting.max_version}, " \
                           "this client #{PROTOCOL_VERSION}"
    end

    def explain_secret(text)
      return "#{text} (the secret came from #{@settings.secret_source})" unless @secret.empty?

      ways = 'the option secret:, TICKETING_SECRET or TICKETING_SECRET_FILE'
      "auth_failed: no secret is set, but the server needs one (use #{ways})"
    end
  end
end
