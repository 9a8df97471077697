# frozen_string_literal: true

module Ticketing
  # Asks other nodes who leads, while the client keeps its connection to a silent leader. It makes
  # one short connection after another, until it finds a new leader or is stopped.
  class Scout
    include Constants
    include Alarm

    # The serial number of the scout's connection, or nil between connections.
    attr_reader :serial
    # The host name whose look-up the scout waits for, if any.
    attr_reader :awaited

    # `suspect` is the attempt that reached the silent leader, and `welcome` is what that leader said.
    def initialize(core, suspect, welcome, names, serials, identity)
      @core = core
      @suspect = suspect
      @known = welcome
      @names = names
      @serials = serials
      @identity = identity
      # A single endpoint may still lead to other nodes: a load balancer, or several addresses.
      others = core.settings.endpoints - [suspect.endpoint]
      @rounds = Rounds.new(others.empty? ? core.settings.endpoints : others)
      @rounds.lost = suspect
      @rounds.begin
    end

    # Closes the scout's connection, if it has one.
    def stop
      @core.emit(Effects::Disconnect.new(@serial)) if @serial
      @serial = nil
      @core.deadlines.clear(self)
    end

    # Goes on to the next node, and returns nil. This is also what the scout's timer does.
    def try_next(now_ns)
      stop
      @rounds.resolved(@attempt.endpoint, @names.answer(@awaited)) if @awaited
      @awaited = nil
      unless (@attempt = @rounds.next)
        @rounds.begin
        return pause(CLIENT_EARLY_PING_DIVISOR, now_ns)
      end
      @serial = @serials.call
      @reader = Wire::ReplyReader.new
      @handshake = Handshake.new(@core.settings)
      @core.emit(Effects::ConnectTo.new(@serial, @attempt.endpoint, @attempt.address))
      set_timeout(CLIENT_CONNECT_TIMEOUT_SEVERAL_MS, now_ns)
    end

    # Waits for the look-up of a host name, and then tries its last answer, new or old.
    def resolving(now_ns)
      @awaited = @attempt.endpoint.host
      @core.deadlines.set(self, @names.look_up(@awaited, now_ns))
    end

    # Handles received bytes. Returns the new leader, if they prove that there is one.
    def receive(data, now_ns)
      @reader.add(@handshake.greeting ? data : read_greeting(data, now_ns))
      return unless (reply = @reader.next)

      reply.op == REPLY_WELCOME ? on_welcome(@handshake.check_welcome(reply), now_ns) : try_next(now_ns)
    rescue Wire::Malformed, Error
      try_next(now_ns)
    end

    private

    def read_greeting(data, now_ns)
      rest = @handshake.read_greeting(data)
      return rest unless (greeting = @handshake.greeting)
      # A hello to the suspect itself would take over the client's connection.
      raise Wire::Malformed, 'not another node' if greeting.mode != MODE_CLUSTER || greeting.slot == @known.slot

      @core.emit(Effects::Send.new(@serial, @handshake.hello(@identity, @known.secret)))
      set_timeout(CLIENT_HANDSHAKE_TIMEOUT_MS, now_ns)
      rest
    end

    def on_welcome(welcome, now_ns)
      useful = welcome.fingerprint == @known.fingerprint && [ROLE_LEADER, ROLE_FOLLOWER].include?(welcome.role)
      return try_next(now_ns) unless useful

      stop
      if welcome.role == ROLE_LEADER
        # The endpoint is known to work, unlike the node's own address, unless it is shared.
        (welcome.leader if @attempt.endpoint == @suspect.endpoint) || @attempt.endpoint
      else
        welcome.leader == @known.leader ? pause(CLIENT_SCOUT_DIVISOR, now_ns) : welcome.leader
      end
    end

    def set_timeout(limit_ms, now_ns)
      @core.deadlines.set(self, now_ns + (limit_ms * Core::NS_PER_MS))
      nil
    end

    def pause(keepalive_divisor, now_ns)
      @core.deadlines.set(self, now_ns + (@known.keepalive_ns / keepalive_divisor))
      nil
    end
  end
end
