# frozen_string_literal: true

module Ticketing
  # Watches one connection from its welcome onwards, and decides what to do if nothing arrives.
  class Silence
    include Constants

    # `pinged_ns` is when the unanswered keep-alive ping was queued, or nil if there is none.
    attr_accessor :received_ns, :pinged_ns
    attr_writer :scouting
    # The time of the welcome, if the client was served before. Scouts then wait for a first reply.
    attr_writer :reconnected_ns

    def initialize(keepalive_ns, now_ns, leader:)
      @keepalive_ns = keepalive_ns
      @early_ns = keepalive_ns / CLIENT_EARLY_PING_DIVISOR
      @leader = leader
      @received_ns = @sent_ns = @due_ns = now_ns
      @asked_ns = nil # When a leader was sent the first request after it last spoke. A ping clears it.
      @grace_until_ns = 0
    end

    # Records a write. Returns whether the next deadline may have become earlier.
    def on_requests_written(now_ns)
      @sent_ns = now_ns
      return false unless @leader

      first = @asked_ns.nil?
      @asked_ns = now_ns if first || @asked_ns <= @received_ns
      first
    end

    # Returns when to call {#poll}. Received bytes only postpone it, so they need no timer.
    def next_due_ns
      @due_ns = [[dead_ns, ping_ns, early_ping_ns, scout_ns].min, @grace_until_ns].max
    end

    # Returns what is due: `:ping`, `:scout`, `:dead` or nil.
    def poll(now_ns, awaits_reply:)
      dead = dead_ns <= now_ns
      if dead || scout_ns <= now_ns
        return if allow_for_stall(now_ns)

        @scouting = true
        return dead ? :dead : :scout
      end
      early = early_ping_ns <= now_ns
      @asked_ns = nil if early
      return unless ping_ns <= now_ns || (early && awaits_reply)

      @asked_ns = nil
      @pinged_ns = @sent_ns = now_ns
      :ping
    end

    private

    # Allows, once per silence, for a timer so late that the client was stopped, with bytes perhaps
    # unread. Returns whether it did.
    def allow_for_stall(now_ns)
      return false unless @leader && now_ns - @due_ns > @early_ns && @grace_given_for_ns != @received_ns

      @grace_given_for_ns = @received_ns
      @grace_until_ns = now_ns + @early_ns
      true
    end

    def dead_ns
      @received_ns + (SILENCE_KEEPALIVES * @keepalive_ns)
    end

    def ping_ns
      @pinged_ns ? NEVER : [@received_ns, @sent_ns].min + @keepalive_ns
    end

    def early_ping_ns
      @pinged_ns || !@asked_ns ? NEVER : [@asked_ns, @received_ns].max + @early_ns
    end

    def scout_ns
      return NEVER unless @leader && @pinged_ns && !@scouting && @received_ns != @reconnected_ns

      [@pinged_ns, @received_ns].max + (@keepalive_ns / CLIENT_SCOUT_DIVISOR)
    end
  end
end
