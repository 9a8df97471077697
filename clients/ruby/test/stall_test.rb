# frozen_string_literal: true

require_relative 'rig'

module Ticketing
  # REQ-HOST-STALL: tests a core whose timers fire late, because the program was stopped or busy.
  class StallTest < Minitest::Test
    include Rig

    def stall(seconds)
      @core.on_time(@now += seconds * 1000 * MS)
    end

    def close_without_a_connection
      setup
      held(lease: 600)
      @core.disconnected(@core.link.serial, ConnectionError.new('closed'), @now)
      @core.close(nil, @now)
    end

    def test_a_stall_postpones_timeouts_but_not_a_lease
      start('ticketing://one:1')
      attempt = @core.link.serial
      call, request = acquire(lease: 600, wait_timeout: 0)
      stall(11)
      assert_nil outcome(call)
      assert_equal attempt, @core.link.serial
      connect(keepalive_s: 3600)
      sent
      reply(:granted, request_id: request.id, token: 7, waited_ms: 0)
      ticket = outcome(call)
      stall(600) # REQ-HOST-EXPIRED: a lease gets no such time.
      assert_equal :lost, ticket.state
    end

    def test_the_first_call_after_a_thaw_leaves_a_dead_connection_in_time
      [true, false].each do |timer_is_first|
        setup
        dead = @core.link.serial
        @now += 60_000 * MS
        stall(0) if timer_is_first
        call, request = acquire(wait_timeout: 0)
        stall(0)
        sent
        advance(1000)
        refute_equal dead, @core.link.serial
        connect
        assert_equal ['acquire'], sent.map(&:first)
        reply(:granted, request_id: request.id, token: 7, waited_ms: 0)
        assert_predicate outcome(call), :held?
      end
    end

    def test_a_client_that_is_always_late_still_times_out
      start('ticketing://one:1')
      connect(keepalive_s: 3600)
      call, = acquire(wait_timeout: 0)
      4.times { stall(20) }
      assert_nil outcome(call)
      stall(20)
      assert_kind_of ConnectionError, outcome(call)
    end

    # REQ-SHUT-BOUND
    def test_a_client_that_is_always_late_still_closes
      held
      @core.close(nil, @now)
      5.times { stall(2) }
      assert_predicate @core, :ended?
    end

    # REQ-SHUT-BOUND
    def test_close_has_five_seconds_in_a_program_that_blocks_in_steps
      [100, 250, 500].each do |step_ms|
        close_without_a_connection
        ((5000 / step_ms) - 1).times { @core.on_time(@now += step_ms * MS) }
        refute_predicate @core, :ended?
        @core.on_time(@now += step_ms * MS)
        assert_predicate @core, :ended?
      end
    end

    # REQ-SHUT-BOUND
    def test_close_has_one_second_after_a_failed_round
      close_without_a_connection
      2.times do
        @core.disconnected(@core.link.serial, ConnectionError.new('refused'), @now)
        advance(200)
      end
      2.times { @core.on_time(@now += 300 * MS) }
      assert_predicate @core, :ended?
    end

    # REQ-SHUT-BOUND
    def test_close_keeps_its_second_after_one_long_stall
      close_without_a_connection
      stall(60)
      advance(900)
      refute_predicate @core, :ended?
      advance(100)
      assert_predicate @core, :ended?
    end

    def test_an_attempt_that_the_server_ends_during_a_stall_is_repeated_once
      start('ticketing://one:1')
      @core.open(Call.new, @now)
      2.times do
        refute_predicate @core, :ended?
        @core.disconnected(@core.link.serial, ConnectionError.new('closed'), @now += 6000 * MS)
      end
      assert_predicate @core, :ended?
    end

    def test_an_attempt_whose_greeting_was_read_late_is_repeated
      start('ticketing://one:1')
      @core.receive(@core.link.serial, ['TICKET', 4, 5, 0, 255, 'n' * 16].pack('a6CCCCa16'), @now += 6000 * MS)
      @core.disconnected(@core.link.serial, ConnectionError.new('closed'), @now)
      connect
      assert_predicate @core.link, :ready?
    end
  end
end
