# frozen_string_literal: true

module Ticketing
  # Runs at most one look-up for each host name, and keeps each name's last answer, so that a failover
  # doesn't need the name server.
  class Names
    include Constants
    include Alarm

    # What the client knows about one host name:
    #
    # - `answer`: the addresses from the last look-up that succeeded
    # - `fresh`: whether `answer` is from the latest look-up, and no other is running
    # - `began_ns`: when the running look-up began
    # - `skipped`: the endpoint whose attempt stopped waiting for the running look-up
    # - `ended`: whether a look-up has ended since the client last lost its connection
    Name = Struct.new(:answer, :fresh, :began_ns, :skipped, :ended)
    private_constant :Name

    # Whether kept addresses may be used. Only a cluster's fingerprint can vouch for them.
    attr_accessor :trusted
    # Whether a round has failed since the client last lost its connection.
    attr_accessor :round_failed

    def initialize(core)
      @core = core
      @listed = core.settings.endpoints.select(&:name?).map(&:host)
      @names = Hash.new { |names, host| names[host] = Name.new([]) }
    end

    # How long an attempt waits for a look-up.
    def limit_ms
      @trusted ? CLIENT_RESOLVE_FRESH_MS : CLIENT_RESOLVE_TIMEOUT_MS
    end

    # Starts a look-up unless one is running, and returns until when to wait for it.
    def look_up(host, now_ns)
      name = @names[host]
      unless name.began_ns
        name.began_ns = now_ns
        name.fresh = false
        @core.emit(Effects::LookUp.new(host))
      end
      [now_ns, (@trusted ? name.began_ns : now_ns) + (limit_ms * Core::NS_PER_MS)].max
    end

    # Records that an attempt has stopped waiting for its look-up.
    def skip(endpoint)
      @names[endpoint.host].skipped = endpoint
    end

    # Records the end of a look-up, however late. A failed one has no addresses. If an attempt skipped
    # the look-up, and it has a new address, returns that attempt's endpoint.
    def ended(host, addresses, now_ns)
      name = @names[host]
      @was_slow ||= now_ns - name.began_ns > CLIENT_REFRESH_FIRST_MS * Core::NS_PER_MS
      skipped = name.skipped unless (addresses - name.answer).empty?
      name.fresh = !addresses.empty?
      name.answer = addresses if name.fresh
      name.began_ns = name.skipped = nil
      name.ended = true
      skipped
    end

    # Whether a skipped look-up may still answer in time, so that no round has failed. Only each name's
    # first look-up counts, or a slow name server would hide an outage for ever.
    def awaits_answer?(now_ns)
      oldest_ns = now_ns - (CLIENT_RESOLVE_TIMEOUT_MS * Core::NS_PER_MS)
      @names.each_value.any? { |name| name.skipped && !name.ended && name.began_ns > oldest_ns }
    end

    # Returns a name's last answer, which is empty if it has had none.
    def answer(host)
      @names[host].answer
    end

    # Whether an attempt has an address that its name's latest look-up didn't give.
    def kept?(attempt)
      return false unless attempt.address

      name = @names[attempt.endpoint.host]
      !(name.fresh && name.answer.include?(attempt.address))
    end

    # Records that a server has accepted the client.
    def served(role, now_ns)
      @trusted = role == ROLE_LEADER
      @names.each_value { |name| name.skipped = nil }
      return @core.deadlines.clear(self) unless @trusted

      # Ruby before 3.3 can't exit during a look-up, so spare short programs a slow one.
      schedule_refresh(now_ns, all: @was_slow) unless @listed.empty? || due_ns
    end

    # Records that the connection to that server has ended.
    def lost
      @round_failed = false
      @names.each_value { |name| name.ended = false }
    end

    # Looks up the URL's names in the background. This is what the timer does.
    def refresh(now_ns)
      @listed.each { |host| look_up(host, now_ns) if @refreshes_all || answer(host).empty? }
      schedule_refresh(now_ns, all: true)
    end

    private

    # With `all`, the refresh includes the names that have an answer.
    def schedule_refresh(now_ns, all:)
      @refreshes_all = all
      @core.deadlines.set(self, now_ns + ((all ? CLIENT_REFRESH_MS : CLIENT_REFRESH_FIRST_MS) * Core::NS_PER_MS))
    end
  end
end
