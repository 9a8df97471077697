# frozen_string_literal: true

module Ticketing
  # Manages the connection for requests. It tries the endpoints in rounds (passes through the
  # endpoint list), performs the handshake, finds the leader and detects unresponsive servers. It
  # asks the core only whether a request is pending. Otherwise, it returns a Wire::Reply or
  # one of the structs below for the core to handle.
  #
  # The states are `:idle` (no round in progress), `:backing_off` (waiting for the next round),
  # `:resolving` (waiting for the addresses of a host name), `:connecting` (waiting for the complete
  # greeting), `:hello_sent` (waiting for the welcome),
  # `:leaderless` (connected to a node that knows of no leader), `:ready` (requests may be sent) and
  # `:ended`.
  class Link
    include Constants
    include Alarm

    # A server has accepted the client, so requests may be sent.
    Ready = Class.new
    # An established connection was lost. The core calls {#schedule_reconnect} to reconnect.
    Down = Struct.new(:reason)
    # The server has sent an error and is about to close the connection.
    Refused = Struct.new(:code, :text)
    # Every endpoint has been tried without success. The core then calls {#schedule_reconnect} or
    # {#pause_reconnects}.
    RoundFailed = Struct.new(:error)

    CONNECTED = %i[resolving connecting hello_sent leaderless ready].freeze
    KEEPALIVE_ECHO = 0
    KEEPALIVE = Wire::Frames.ping(KEEPALIVE_ECHO).freeze
    SINGLE_SERVER = "it is a single server, but the URL has several endpoints; single servers don't exclude each " \
                    "other's holders, so list only one, or the nodes of one cluster"
    URL_UNSET = '; TICKETING_URL is unset, so the client tried the default address'
    private_constant :CONNECTED, :KEEPALIVE_ECHO, :KEEPALIVE, :SINGLE_SERVER, :URL_UNSET

    attr_reader :serial, :endpoint, :outgoing, :service
    # Whether any request was answered on this connection. If so, the next back-off delay is
    # shortened.
    attr_writer :has_replied
    # The secret for new connections. It changes with the secret file.
    attr_writer :secret

    def initialize(core)
      @core = core
      @rounds = Rounds.new(core.settings.endpoints)
      @names = Names.new(core)
      @backoff = Backoff.new(core.settings.seed)
      @state = :idle
      @serial = 0
      @serials = counter
      @identity = Handshake::Identity.new(core.settings)
      @service = Service.new(core)
      @secret = core.settings.secret
      @outgoing = []
    end

    def ready?
      @state == :ready
    end

    # Whether a connection attempt waits for the resolver or the server.
    def attempting?
      %i[resolving connecting hello_sent].include?(@state)
    end

    # Whether the connection attempt waits for the look-up of this host name.
    def awaits?(host)
      @state == :resolving && @endpoint.host == host
    end

    # Starts trying the endpoints, unless the client is already connecting or connected.
    def start(now_ns)
      return unless @state == :idle

      @backoff.reset
      @first_connection = true
      @state = :backing_off
      schedule_reconnect(now_ns)
    end

    # Starts the next round of connection attempts after the back-off delay.
    def schedule_reconnect(now_ns)
      return unless @state == :backing_off

      @extra_round_is_next = false
      delay_ns = @backoff.next_ns
      return @core.deadlines.set(self, now_ns + delay_ns) if delay_ns.positive?

      @rounds.begin
      try_next(now_ns) # A new round always has an endpoint.
    end

    # Resets the back-off, and starts a round at once unless one is under way.
    def reconnect_now(now_ns)
      @backoff.reset
      start(now_ns)
      schedule_reconnect(now_ns)
    end

    # Suspends connection attempts until the program makes another call or `until_ns` is reached.
    def pause_reconnects(until_ns)
      return unless @state == :backing_off

      @state = :idle
      @core.deadlines.set(self, until_ns)
    end

    # Whether the next round of connection attempts is scheduled to start after the given deadline.
    def next_round_after?(deadline_ns)
      due_ns ? due_ns > deadline_ns : false
    end

    # Returns an error that lists the failed attempts of the current round, or nil if there are none.
    def failure_so_far
      round_error if @rounds.any_failed?
    end

    # Drops the connection and reconnects, as if the connection had failed.
    def drop_connection(reason, now_ns)
      close_with_error(ConnectionError.new(reason), now_ns)
    end

    # Disconnects from a server that is not serving requests, so that another endpoint can be tried.
    def not_serving(reason, now_ns)
      @rounds.does_not_lead(@endpoint)
      drop_connection(reason, now_ns)
    end

    # Disconnects from a server that has violated the protocol.
    def on_protocol_error(error, now_ns)
      close_with_error(ConnectionError.new("the server broke the protocol: #{error.message}", origin: error), now_ns)
    end

    # Shuts the link down permanently.
    def close
      stop_scouting
      @core.emit(Effects::Disconnect.new(@serial)) if exists?
      @state = :ended
      @outgoing = []
      @core.deadlines.clear(self)
      @core.deadlines.clear(@names)
    end

    # Waits for the look-up of the attempt's host name, which has its own time limit.
    def resolving(serial, now_ns)
      return @scout.resolving(now_ns) if serial == @scout&.serial
      return unless serial == @serial && @state == :connecting

      @state = :resolving
      @may_repeat = false
      @core.deadlines.set(self, @names.look_up(@endpoint.host, now_ns))
    end

    # Tries the addresses of the host name, one after the other.
    def resolved(host, addresses, now_ns)
      skipped = end_look_up(host, addresses, now_ns)
      return skipped && use_late_answer(skipped, addresses, now_ns) unless awaits?(host)

      @rounds.resolved(@endpoint, addresses)
      try_next(now_ns)
    end

    # Handles a failed look-up. The name may be gone with its node, whose old address would be silent,
    # so the other nodes get a round before the client tries that address.
    def not_resolved(host, error, now_ns)
      end_look_up(host, [], now_ns)
      return unless awaits?(host)

      queue_kept_addresses if @names.trusted && @names.round_failed
      on_connection_lost(error, now_ns)
    end

    # Records that bytes were written to the transport.
    def on_write(data, now_ns)
      set_silence_deadline if ready? && data != KEEPALIVE && @silence.on_requests_written(now_ns)
    end

    # Called when the transport fails or is closed.
    def disconnected(serial, error, now_ns)
      return @scout.try_next(now_ns) if serial == @scout&.serial

      on_connection_lost(error, now_ns) if serial == @serial && exists?
    end

    # Processes received bytes and returns the first resulting notification for the core. Call
    # {#next} to get the rest. Bytes from an earlier connection are ignored.
    def receive(serial, data, now_ns)
      return receive_for_scout(serial, data, now_ns) unless serial == @serial && exists?

      @silence&.received_ns = now_ns
      if @scout
        stop_scouting
        set_silence_deadline
      end
      @reader.add(@state == :connecting ? read_greeting(data, now_ns) : data)
      self.next(now_ns)
    rescue Wire::Malformed => e
      on_protocol_error(e, now_ns)
    rescue ProtocolError => e
      close_with_error(e, now_ns)
    end

    # Processes buffered frames until one produces a result that the core needs to handle, or until
    # no complete frames are left.
    def next(now_ns)
      while exists? && (reply = @reader.next)
        event = read_reply(reply, now_ns)
        return event if event
      end
    rescue Wire::Malformed => e
      on_protocol_error(e, now_ns)
    rescue AuthError => e
      close_with_error(e, now_ns)
    end

    # Called when the connection's timer expires.
    def on_deadline(now_ns)
      case @state
      when :idle
        start(now_ns)
        nil
      when :backing_off
        @rounds.begin(extra: @extra_round_is_next)
        try_next(now_ns)
      when :ready then watch_silence(now_ns)
      when *CONNECTED
        @may_repeat = false
        @state == :resolving && @names.trusted ? skip_look_up : @rounds.timed_out(@attempt)
        drop_connection(why_timed_out, now_ns)
      end
    end

    private

    # Returns a function that counts from 1.
    def counter
      count = 0
      -> { count += 1 }
    end

    # Whether a connection is open or being opened.
    def exists?
      @state == :ready || CONNECTED.include?(@state)
    end

    def end_look_up(host, addresses, now_ns)
      skipped = @names.ended(host, addresses, now_ns)
      @scout.try_next(now_ns) if @scout&.awaited == host
      skipped
    end

    def skip_look_up
      @names.skip(@endpoint)
      queue_kept_addresses
    end

    def queue_kept_addresses
      @service.guessed = true
      @rounds.resolved(@endpoint, @names.answer(@endpoint.host))
    end

    # Tries a name's new addresses next, although the attempt that asked for them is over.
    def use_late_answer(endpoint, addresses, now_ns)
      @rounds.begin if @state == :backing_off
      @rounds.resolved(endpoint, addresses)
      return try_next(now_ns) if @state == :backing_off
      return unless @state == :connecting && @names.kept?(@attempt)

      @may_repeat = false
      drop_connection('a look-up has found newer addresses', now_ns)
    end

    def why_timed_out
      case @state
      when :resolving then "the name was not resolved within #{@names.limit_ms} ms"
      when :connecting
        "no greeting within #{@connect_ms} ms (check the port, and whether the server speaks TLS: use " \
        'ticketings:// if it does, and ticketing:// if not; a service mesh must treat the port as plain TCP)'
      when :hello_sent then "no welcome within #{CLIENT_HANDSHAKE_TIMEOUT_MS} ms"
      else 'the node has no known leader'
      end
    end

    def end_round(now_ns)
      @state = :backing_off
      @core.deadlines.clear(self)
      if (@extra_round_is_next = @rounds.earned_extra_round?)
        @core.deadlines.set(self, now_ns + (CLIENT_EXTRA_ROUND_DELAY_MS * Core::NS_PER_MS))
        return
      end
      return round_failed(now_ns) unless @service.end_round(now_ns)

      @rounds.begin
      try_next(now_ns)
    end

    def round_failed(now_ns)
      @names.round_failed = true
      return RoundFailed.new(round_error) unless @names.awaits_answer?(now_ns)

      schedule_reconnect(now_ns)
      nil
    end

    def round_error
      @rounds.result((URL_UNSET if @core.settings.default_address && !@served_secret))
    end

    # `fallback` is the secret to use instead of the current one, which was refused.
    def try_next(now_ns, fallback = nil)
      return end_round(now_ns) unless (@attempt = @rounds.next)

      @endpoint = @attempt.endpoint
      @connect_ms = @rounds.alternatives?(@attempt) ? CLIENT_CONNECT_TIMEOUT_SEVERAL_MS : CLIENT_CONNECT_TIMEOUT_MS
      @serial = @serials.call
      @fallback = fallback
      @may_repeat = true
      self.stalls = nil
      @state = :connecting
      @outgoing = []
      @reader = Wire::ReplyReader.new
      @handshake = Handshake.new(@core.settings)
      @has_replied = false
      @silence = nil
      @core.deadlines.set(self, now_ns + (@connect_ms * Core::NS_PER_MS))
      @core.emit(Effects::ConnectTo.new(@serial, @endpoint, @attempt.address))
      nil
    end

    # Closes the connection from the client side.
    def close_with_error(error, now_ns)
      @core.emit(Effects::Disconnect.new(@serial))
      on_connection_lost(error, now_ns)
    end

    # Handles a closed connection. If the connection was ready for requests, reports it as lost.
    # Otherwise, records the failed attempt and tries the next endpoint.
    def on_connection_lost(error, now_ns)
      @core.deadlines.note_stall(self, now_ns)
      @core.deadlines.clear(self)
      return attempt_failed(error, now_ns) unless ready?

      stop_scouting
      @state = :backing_off
      @outgoing = []
      @rounds.lost = @attempt
      @names.lost
      if now_ns - @ready_ns >= CLIENT_BACKOFF_RESET_MS * Core::NS_PER_MS then @backoff.reset
      elsif @has_replied then @backoff.shorten
      end
      Down.new(error.message)
    end

    # After a stall of the client, the server may have given up waiting for the hello.
    def repeat_after_stall(now_ns)
      @rounds.repeat(@attempt)
      try_next(now_ns, @fallback)
      @may_repeat = false
      nil
    end

    def attempt_failed(error, now_ns)
      return repeat_after_stall(now_ns) if stalls && @may_repeat

      falls_back = error.is_a?(AuthError) && @served_secret && @served_secret != @handshake.secret
      if error.is_a?(AuthError) && !falls_back && @names.kept?(@attempt)
        @names.trusted = false # The address may be a stranger's by now.
        error = ConnectionError.new(error.message)
      end
      @rounds.failed(@attempt, error)
      return try_next(now_ns) unless falls_back

      @rounds.repeat(@attempt)
      try_next(now_ns, @served_secret)
    end

    # Messages from the server.

    # Answers the server's greeting once it is complete. Returns the bytes that follow it.
    def read_greeting(data, now_ns)
      rest = @handshake.read_greeting(data)
      return rest unless @handshake.greeting

      @core.deadlines.note_stall(self, now_ns) # The hello replaces the deadline.
      @outgoing << @handshake.hello(@identity, @fallback || @secret)
      @state = :hello_sent
      @core.deadlines.set(self, now_ns + (CLIENT_HANDSHAKE_TIMEOUT_MS * Core::NS_PER_MS))
      rest
    end

    # Handles connection-level replies and passes all others on to the core.
    def read_reply(reply, now_ns)
      case reply.op
      when REPLY_ERROR then return read_error(reply, now_ns)
      when REPLY_WELCOME then return on_welcome(@handshake.check_welcome(reply), now_ns) if @state == :hello_sent
      when REPLY_LEADER then return on_redirect(reply.tail, now_ns) if %i[ready leaderless].include?(@state)
      else
        return reply if @state == :ready && !(reply.op == REPLY_PING && reply.id == KEEPALIVE_ECHO)
        return ping_answered if @state == :ready && @silence.pinged_ns
      end
      raise Wire::Malformed, "unexpected frame #{reply.op.chr} (#{@state})"
    end

    def ping_answered
      @silence.pinged_ns = nil
      set_silence_deadline # The next ping may be due before the old deadline.
      nil
    end

    def on_welcome(welcome, now_ns)
      @welcome = welcome
      @rounds.welcomed = true
      return drop_connection(SINGLE_SERVER, now_ns) if welcome.role == ROLE_STANDALONE && @service.expects_cluster?

      unless @service.admits(welcome, now_ns)
        @names.trusted = false # Only fresh addresses may move the client.
        return drop_connection("it belongs to another service than this client's", now_ns)
      end
      return wait_for_leader(now_ns) if welcome.role == ROLE_UNKNOWN

      @rounds.leader_named(welcome.leader, @endpoint) if welcome.leader
      return become_ready(now_ns) unless welcome.role == ROLE_FOLLOWER

      @rounds.met_follower = true
      drop_connection("a follower whose leader is #{welcome.leader}", now_ns)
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
      @service.served(@endpoint, @welcome)
      @names.served(@welcome.role, now_ns)
      @ready_ns = now_ns
      @silence = Silence.new(@welcome.keepalive_ns, now_ns, leader: @welcome.role == ROLE_LEADER)
      @silence.reconnected_ns = now_ns if @served_secret
      @served_secret = @welcome.secret
      set_silence_deadline
      Ready.new
    end

    def read_error(reply, now_ns)
      Wire::Checks.error_code(reply.code)
      text = Core.describe_error(reply.code, reply.tail)
      return on_refusal(reply.code, text, now_ns) unless ready?
      return reply unless reply.id.zero?
      return not_serving(text, now_ns) if reply.code == ERROR_NOT_SERVING

      name, _kind, closes = ERRORS[reply.code]
      raise Wire::Malformed, "#{name} without a request" unless closes

      Refused.new(reply.code, text)
    end

    def on_refusal(code, text, now_ns)
      # This hello has the client's highest number, so only a copy of the process can outrank it.
      # Another try with the same id would be granted that copy's tickets (REQ-BYTES-NEWID).
      @identity.renew if code == ERROR_TAKEN_OVER && @core.tickets.empty?
      close_with_error(@handshake.refusal(code, text), now_ns)
    end

    def on_redirect(leader, now_ns)
      named = Handshake.leader_endpoint(leader)
      @service.leader_known(@welcome) if named && !ready?
      @rounds.try_again(named)
      @rounds.leader_named(named, @endpoint)
      drop_connection("the server redirects clients #{named ? "to #{named}" : 'elsewhere'}", now_ns)
    end

    # Detecting an unresponsive server.

    def set_silence_deadline
      @core.deadlines.set(self, @silence.next_due_ns)
    end

    def watch_silence(now_ns)
      case @silence.poll(now_ns, awaits_reply: !@core.requests.empty?)
      when :dead
        silent_s = (now_ns - @silence.received_ns) / Core::NS_PER_S.to_f
        return drop_connection("nothing received for #{silent_s.round(1)} s", now_ns)
      when :ping then @outgoing << KEEPALIVE
      when :scout then (@scout = Scout.new(@core, @attempt, @welcome, @names, @serials, @identity)).try_next(now_ns)
      end
      set_silence_deadline
      nil
    end

    def stop_scouting
      @scout&.stop
      @scout = nil
      @silence&.scouting = false
    end

    def receive_for_scout(serial, data, now_ns)
      return unless serial == @scout&.serial && (leader = @scout.receive(data, now_ns))

      @rounds.leader_named(leader, @endpoint)
      down = drop_connection("the server is silent, and #{leader} leads now", now_ns)
      @backoff.reset
      down
    end
  end
end
