# frozen_string_literal: true

module Ticketing
  # Manages the client's single connection. It tries the endpoints in rounds (passes through the
  # endpoint list), performs the handshake, finds the leader and detects unresponsive servers. It
  # knows nothing about requests and never calls other modules; instead, it returns a Wire::Reply or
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
    # An established connection was lost. The core calls {#again} to reconnect.
    Down = Struct.new(:reason)
    # The server has sent an error and is about to close the connection.
    Refused = Struct.new(:code, :text)
    # Every endpoint has been tried without success. The core then calls {#again} or {#rest}.
    RoundOver = Struct.new(:error)

    CONNECTED = %i[resolving connecting hello_sent leaderless ready].freeze
    KEEPALIVE_ECHO = 0
    private_constant :CONNECTED, :KEEPALIVE_ECHO

    attr_reader :serial, :endpoint, :outgoing
    # The protocol version of the latest hello.
    attr_reader :version
    # Whether any request was answered on this connection. If so, the next back-off delay is
    # shortened.
    attr_writer :answered
    attr_writer :sent_ns

    def initialize(core)
      @core = core
      @rounds = Rounds.new(core.settings.endpoints)
      @backoff = Backoff.new(core.settings.seed)
      @state = :idle
      @serial = 0
      @hellos = 0
      @outgoing = []
    end

    def ready?
      @state == :ready
    end

    def take_outgoing
      taken = @outgoing
      @outgoing = [] unless taken.empty?
      taken
    end

    # Starts trying the endpoints, unless the client is already connecting or connected.
    def start(now_ns)
      return unless @state == :idle

      @backoff.reset
      @first_connection = true
      @state = :backing_off
      again(now_ns)
    end

    # Starts the next round of connection attempts after the back-off delay.
    def again(now_ns)
      return unless @state == :backing_off

      @extra_round_is_next = false
      delay_ns = @backoff.next_ns
      return @core.deadlines.set(self, now_ns + delay_ns) if delay_ns.positive?

      @rounds.begin
      try_next(now_ns) # A new round always has an endpoint.
    end

    # Resets the back-off, and starts a round at once unless one is under way.
    def hurry(now_ns)
      @backoff.reset
      start(now_ns)
      again(now_ns)
    end

    # Suspends connection attempts until the program makes another call or `until_ns` is reached.
    def rest(until_ns)
      return unless @state == :backing_off

      @state = :idle
      @core.deadlines.set(self, until_ns)
    end

    # Whether the next round of connection attempts is scheduled to start after the given deadline.
    def next_round_after?(deadline_ns)
      due_ns ? due_ns > deadline_ns : false
    end

    # Drops the connection and reconnects, as if the connection had failed.
    def reconnect(reason, now_ns)
      drop(ConnectionError.new(reason), now_ns)
    end

    # Disconnects from a server that is not serving requests, so that another endpoint can be tried.
    def not_serving(reason, now_ns)
      @rounds.does_not_lead(@endpoint)
      reconnect(reason, now_ns)
    end

    # Disconnects from a server that has violated the protocol.
    def broke(error, now_ns)
      drop(ConnectionError.new("the server broke the protocol: #{error.message}", origin: error), now_ns)
    end

    # Shuts the link down permanently.
    def close
      @core.emit(Effects::Disconnect.new(@serial)) if exists?
      @state = :ended
      @outgoing = []
      @core.deadlines.clear(self)
    end

    # Called when the driver starts to look up a host name, which has its own time limit.
    def resolving(serial, now_ns)
      return unless serial == @serial && @state == :connecting

      @state = :resolving
      @core.deadlines.set(self, now_ns + (CLIENT_RESOLVE_TIMEOUT_MS * Core::NS_PER_MS))
    end

    # Tries the addresses of the host name, one after the other.
    def resolved(serial, addresses, now_ns)
      return unless serial == @serial && @state == :resolving

      @rounds.resolved(@endpoint, addresses)
      try_next(now_ns)
    end

    # Called once the transport has connected. The connect timeout keeps running until the server's
    # greeting arrives.
    def connected(serial, now_ns)
      @received_ns = @sent_ns = now_ns if serial == @serial && @state == :connecting
    end

    # Called when the transport fails or is closed.
    def disconnected(serial, error, now_ns)
      leave(error, now_ns) if serial == @serial && exists?
    end

    # Processes received bytes and returns the first resulting notification for the core. Call
    # {#next} to get the rest. Bytes from an earlier connection are ignored.
    def receive(serial, data, now_ns)
      return unless serial == @serial && exists?

      @received_ns = now_ns
      if @state == :connecting
        data, found = read_greeting(data, now_ns)
        return found if found || @state != :hello_sent
      end
      @reader.add(data)
      self.next(now_ns)
    rescue Wire::Malformed => e
      broke(e, now_ns)
    end

    # Processes buffered frames until one produces a result that the core needs to handle, or until
    # no complete frames are left.
    def next(now_ns)
      while exists? && (reply = @reader.next)
        found = read_reply(reply, now_ns)
        return found if found
      end
    rescue Wire::Malformed => e
      broke(e, now_ns)
    end

    # Called when the connection's timer expires.
    def due(now_ns)
      case @state
      when :idle
        start(now_ns)
        nil
      when :backing_off
        @rounds.begin(extra: @extra_round_is_next)
        try_next(now_ns)
      when :ready then watch_silence(now_ns)
      when *CONNECTED
        @rounds.timed_out(@attempt)
        reconnect(why_timed_out, now_ns)
      end
    end

    private

    # Whether a connection is open or being opened.
    def exists?
      @state == :ready || CONNECTED.include?(@state)
    end

    def why_timed_out
      case @state
      when :resolving then "the name was not resolved within #{CLIENT_RESOLVE_TIMEOUT_MS} ms"
      when :connecting
        "no greeting within #{@connect_ms} ms (check the port, and whether the server speaks TLS: use " \
        'ticketings:// if it does, and ticketing:// if not)'
      when :hello_sent then "no welcome within #{CLIENT_HANDSHAKE_TIMEOUT_MS} ms"
      else 'the node has no known leader'
      end
    end

    def round_over(now_ns)
      @state = :backing_off
      @core.deadlines.clear(self)
      return RoundOver.new(@rounds.result) unless (@extra_round_is_next = @rounds.earned_extra_round?)

      @core.deadlines.set(self, now_ns + (CLIENT_EXTRA_ROUND_DELAY_MS * Core::NS_PER_MS))
      nil
    end

    def try_next(now_ns)
      return round_over(now_ns) unless (@attempt = @rounds.next)

      @endpoint = @attempt.endpoint
      @connect_ms = @rounds.alternatives?(@attempt) ? CLIENT_CONNECT_TIMEOUT_SEVERAL_MS : CLIENT_CONNECT_TIMEOUT_MS
      @serial += 1
      @state = :connecting
      @outgoing = []
      @reader = Wire::ReplyReader.new
      @greeting = String.new(encoding: Encoding::BINARY)
      @answered = @ping_unanswered = false
      @core.deadlines.set(self, now_ns + (@connect_ms * Core::NS_PER_MS))
      @core.emit(Effects::ConnectTo.new(@serial, @endpoint, @attempt.address))
      nil
    end

    # Closes the connection from the client side.
    def drop(error, now_ns)
      @core.emit(Effects::Disconnect.new(@serial))
      leave(error, now_ns)
    end

    # Handles a closed connection. If the connection was ready for requests, reports it as lost.
    # Otherwise, records the failed attempt and tries the next endpoint.
    def leave(error, now_ns)
      @core.deadlines.clear(self)
      if @state != :ready
        @rounds.failed(@attempt, error)
        return try_next(now_ns)
      end
      @state = :backing_off
      @outgoing = []
      @rounds.lost = @attempt
      if now_ns - @ready_ns >= CLIENT_BACKOFF_RESET_MS * Core::NS_PER_MS then @backoff.reset
      elsif @answered then @backoff.shorten
      end
      Down.new(error.message)
    end

    def set_silence_deadline
      due_ns = @received_ns + (SILENCE_KEEPALIVES * @keepalive_ns)
      due_ns = [due_ns, [@received_ns, @sent_ns].min + @keepalive_ns].min unless @ping_unanswered
      @core.deadlines.set(self, due_ns)
    end

    def watch_silence(now_ns)
      silent_ns = now_ns - @received_ns
      if silent_ns >= SILENCE_KEEPALIVES * @keepalive_ns
        return reconnect("nothing received for #{(silent_ns / Core::NS_PER_S.to_f).round(1)} s", now_ns)
      end

      if !@ping_unanswered && now_ns - [@received_ns, @sent_ns].min >= @keepalive_ns
        @ping_unanswered = true
        @sent_ns = now_ns
        @outgoing << Wire::Frames.ping(KEEPALIVE_ECHO)
      end
      set_silence_deadline
      nil
    end
  end
end
