# frozen_string_literal: true

module Ticketing
  # Performs the handshake, then decides whether to stay connected based on the server's role (such
  # as leader or follower).
  class Link
    private

    # Buffers the server's greeting until it is complete, then replies with a hello frame. Returns
    # the bytes that follow the greeting, along with any notification that the core needs to handle.
    def read_greeting(data, now_ns)
      taken = [data.bytesize, GREETING_BYTES - @greeting.bytesize].min
      @greeting << data.byteslice(0, taken)
      unless Wire::Greeting.possible?(@greeting)
        hint = [0x15, 0x16].include?(@greeting.getbyte(0)) ? ' (it speaks TLS: use ticketings://)' : ''
        raise Wire::Malformed, "no greeting from a ticketing server#{hint}"
      end
      return if @greeting.bytesize < GREETING_BYTES

      greeting = Wire::Greeting.new(@greeting)
      return [nil, drop(no_common_version(greeting), now_ns)] unless greeting.common_version?

      @version = greeting.common_version
      say_hello
      @core.deadlines.set(self, now_ns + (CLIENT_HANDSHAKE_TIMEOUT_MS * Core::NS_PER_MS))
      data.byteslice(taken..)
    end

    def no_common_version(greeting)
      ProtocolError.new("no common version: the server speaks #{greeting.min_version} to #{greeting.max_version}, " \
                        "this client #{PROTOCOL_VERSION_MIN} to #{PROTOCOL_VERSION}")
    end

    def say_hello
      settings = @core.settings
      @hellos += 1
      @nonce = Wire::Handshake.client_nonce(settings.seed, @hellos)
      identity = Wire::Handshake.identity(@version, settings.client_id, @hellos, @nonce)
      @outgoing << Wire::Handshake.hello(settings.secret, @greeting, identity, settings.label.bytes_for(@version))
      @state = :hello_sent
    end

    # Handles connection-level replies and passes all others on to the core.
    def read_reply(reply, now_ns)
      case reply.op
      when REPLY_ERROR then return read_error(reply, now_ns)
      when REPLY_WELCOME then return read_welcome(reply, now_ns) if @state == :hello_sent
      when REPLY_LEADER then return leader_moved(reply.tail, now_ns) if %i[ready leaderless].include?(@state)
      else
        return reply if @state == :ready && !(reply.op == REPLY_PING && reply.id == KEEPALIVE_ECHO)
        return ping_answered if @state == :ready && @ping_unanswered
      end
      raise Wire::Malformed, "unexpected frame #{reply.op.chr} (#{@state})"
    end

    def ping_answered
      @ping_unanswered = false
      set_silence_deadline # The next ping may be due before the old deadline.
      nil
    end

    def read_welcome(reply, now_ns)
      if (problem = distrust(reply))
        return drop(AuthError.new(problem), now_ns)
      end

      Wire::Checks.welcome(reply.code, reply.keepalive_s)
      named = leader_endpoint(reply.tail)
      @rounds.welcomed = true
      raise Wire::Malformed, 'a follower did not name a leader' if reply.code == ROLE_FOLLOWER && named.nil?

      @keepalive_ns = reply.keepalive_s * Core::NS_PER_S
      return wait_for_leader(now_ns) if reply.code == ROLE_UNKNOWN

      @rounds.leader_named(named, @endpoint) if named
      return become_ready(now_ns) unless reply.code == ROLE_FOLLOWER

      @rounds.met_follower = true
      reconnect("a follower whose leader is #{named}", now_ns)
    end

    # Returns the reason the server can't be trusted, or nil if it is trusted.
    def distrust(reply)
      settings = @core.settings
      unless Wire::Handshake.same?(Wire::Handshake.proof(settings.secret, @greeting, @nonce, reply), reply.proof)
        return 'the server can\'t prove that it knows the shared secret'
      end
      return if settings.fingerprint.nil? || settings.fingerprint == reply.fingerprint

      "the server belongs to another cluster: its fingerprint is #{reply.fingerprint.unpack1('H*')}"
    end

    def wait_for_leader(now_ns)
      @state = :leaderless
      @core.deadlines.set(self, now_ns + (CLIENT_NO_LEADER_WAIT_MS * Core::NS_PER_MS))
      nil
    end

    def become_ready(now_ns)
      @state = :ready
      if @first_connection
        @first_connection = false
        @backoff.reset
      end
      @ready_ns = @received_ns = now_ns
      set_silence_deadline
      Ready.new
    end

    def read_error(reply, now_ns)
      Wire::Checks.error_code(reply.code)
      text = Core.said(reply.code, reply.tail)
      return read_error_when_ready(reply, text, now_ns) if @state == :ready

      kind = { auth: AuthError, protocol: ProtocolError }.fetch(ERRORS[reply.code][1], ConnectionError)
      drop(kind.new(reply.code == ERROR_AUTH_FAILED ? explain_secret(text) : text), now_ns)
    end

    def explain_secret(text)
      ways = 'the option secret:, TICKETING_SECRET or TICKETING_SECRET_FILE'
      return "#{text} (check #{ways})" unless @core.settings.secret.empty?

      "auth_failed: no secret is set, but the server needs one (use #{ways})"
    end

    def read_error_when_ready(reply, text, now_ns)
      return reply unless reply.id.zero?
      return not_serving(text, now_ns) if reply.code == ERROR_NOT_SERVING

      name, _kind, closes = ERRORS[reply.code]
      raise Wire::Malformed, "#{name} without a request" unless closes

      Refused.new(reply.code, text)
    end

    def leader_moved(leader, now_ns)
      named = leader_endpoint(leader)
      @rounds.try_again(named)
      @rounds.leader_named(named, @endpoint)
      reconnect("the server redirects clients #{named ? "to #{named}" : 'elsewhere'}", now_ns)
    end

    # Parses the leader address sent by a server. Returns nil if the address is empty.
    def leader_endpoint(leader)
      return if leader.empty?

      Urls.address(leader) ||
        raise(Wire::Malformed, "the leader #{Arguments.sanitised(leader).dump} is not host:port")
    end
  end
end
