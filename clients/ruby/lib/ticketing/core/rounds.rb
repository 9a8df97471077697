# frozen_string_literal: true

module Ticketing
  # Computes the delay between rounds of connection attempts. The delay starts at 50 ms and doubles
  # up to 1 s, with 50 % jitter. The jitter is derived from the seed, so it is reproducible.
  class Backoff
    include Constants

    def initialize(seed)
      @seed = seed
      @drawn = 0
      @step = 0
    end

    # Makes the next round of connection attempts start immediately.
    def reset
      @step = 0
    end

    # Makes the next round of connection attempts start after the minimum delay.
    def shorten
      @step = 1
    end

    # Returns the delay before the next round of connection attempts. The first delay after a reset
    # is 0.
    def next_ns
      step = @step
      @step += 1
      return 0 if step.zero?

      base_ms = [CLIENT_BACKOFF_MS_MIN << [step - 1, 16].min, CLIENT_BACKOFF_MS_MAX].min
      @drawn += 1
      drawn = Digest::SHA256.digest("#{@seed}back-off#{[@drawn].pack('Q>')}").unpack1('N') / (2.0**32)
      spread = CLIENT_BACKOFF_JITTER_PERCENT / 100.0 * ((2 * drawn) - 1)
      (base_ms * Core::NS_PER_MS * (1 + spread)).to_i
    end
  end

  # Where to connect: an endpoint and, once its host name is resolved, one of its addresses.
  Attempt = Struct.new(:endpoint, :address) do
    def to_s
      address ? "#{endpoint} (#{address})" : endpoint.to_s
    end
  end

  # Chooses which endpoint and address to try next. The last known leader comes first, followed by
  # the configured endpoints. The endpoint or address whose connection was just lost comes last.
  class Rounds
    # `lost` is the attempt that made the most recently lost connection. `welcomed` is true if the
    # client has authenticated at least one server in this round, and `met_follower` if one of them
    # was a follower.
    attr_writer :lost, :welcomed, :met_follower

    def initialize(endpoints)
      @endpoints = endpoints
      @leader = @named_by = @lost = nil
    end

    # Starts a pass through the endpoints. An extra round skips the attempts that have timed out.
    def begin(extra: false)
      lost, others = @endpoints.partition { |endpoint| endpoint == @lost&.endpoint }
      @queue = [@leader, *others, *lost].compact.map { |endpoint| Attempt.new(endpoint) }
      @extra_rounds = extra ? @extra_rounds + 1 : 0
      unless extra
        @silent = []
        @failures = {}
        @welcomed = false
      end
      @tried = @silent.dup
      @met_follower = @retried = false
    end

    # Returns the next attempt to make, or nil if the round is over.
    def next
      while (attempt = @queue.shift)
        next if @tried.include?(attempt)

        @tried << attempt
        return attempt
      end
    end

    # Tries the addresses of an endpoint's host name next.
    def resolved(endpoint, addresses)
      lost, others = addresses.uniq.partition { |address| address == (@lost&.address || @lost&.endpoint&.host) }
      @queue.unshift(*(others + lost).map { |address| Attempt.new(endpoint, address) })
    end

    # Makes the attempt that has just failed once more.
    def repeat(attempt)
      @tried.delete(attempt)
      @queue.unshift(attempt)
    end

    # Whether there is another endpoint or address, which shortens the timeout.
    def alternatives?(attempt)
      @endpoints.size > 1 ||
        @queue.any? { |other| other.address && other.endpoint == attempt.endpoint && !@tried.include?(other) }
    end

    # Whether this round's failure doesn't count, because a follower answered. Behind a load
    # balancer, the same endpoint may lead to the leader the next time.
    def earned_extra_round?
      @met_follower && @extra_rounds < Constants::CLIENT_EXTRA_ROUNDS_MAX && !would_skip_listed_leader?
    end

    # Records that an attempt used up its time, so that extra rounds don't repeat it.
    def timed_out(attempt)
      @silent << attempt
    end

    # Records why an attempt failed.
    def failed(attempt, error)
      @failures[attempt] = error
    end

    def any_failed?
      !@failures.empty?
    end

    # Records the leader address reported by a server, if any, so that the client tries that address
    # next.
    def leader_named(leader, named_by)
      @leader = leader
      @named_by = named_by
      @queue.unshift(Attempt.new(leader)) if leader
    end

    # Allows an endpoint to be tried again, because a node has just become the leader or learned who
    # the leader is. Only one such retry is allowed per pass through the endpoint list, so that two
    # nodes that redirect to each other can't cause an endless loop.
    def try_again(endpoint)
      return if endpoint.nil? || @retried

      @retried = true
      @tried.reject! { |attempt| attempt.endpoint == endpoint }
    end

    # Stops treating a node as the leader after it has refused to serve requests.
    def does_not_lead(endpoint)
      @leader = nil if @leader == endpoint
    end

    # Returns an error that lists each endpoint tried in this round and why the client could not
    # connect to it. `advice` ends the message.
    def result(advice)
      text = @failures.map { |attempt, error| "#{attempt}: #{error.message}#{hint(attempt.endpoint)}" }.join('; ')
      text = 'no endpoint was left to try' if text.empty?
      origin = @failures.filter_map { |_, error| error.origin }.last
      if !@welcomed && @failures.any? { |_, error| error.is_a?(AuthError) }
        AuthError.new("no server accepted this client: #{text}#{advice}", origin:)
      else
        ConnectionError.new("no server could be reached: #{text}#{advice}", origin:)
      end
    end

    private

    # Whether a follower named another endpoint of the URL, which has timed out.
    def would_skip_listed_leader?
      @leader != @named_by && @endpoints.include?(@leader) && @silent.any? { |attempt| attempt.endpoint == @leader }
    end

    def hint(endpoint)
      return '' if endpoint != @leader || @endpoints.include?(endpoint)

      " (named as the leader by #{@named_by}; if it can't be reached, check the --advertise setting of " \
        'that server)'
    end
  end
end
