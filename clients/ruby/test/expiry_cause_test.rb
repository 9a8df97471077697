# frozen_string_literal: true

require_relative 'rig'

module Ticketing
  # Tests what the error and the log line say about why a lease ran out.
  class ExpiryCauseTest < Minitest::Test
    include Rig

    OFF = 'its lease ended, and automatic renewal (auto_extend) is off'
    FORGOTTEN = 'automatic renewal had stopped, because the program kept no reference to the ticket'
    UNCONFIRMED = 'no renewal was confirmed in time'

    def test_a_lease_without_renewal_names_the_option_even_if_the_program_was_late
      hold(auto_extend: false)
      stall(9000)
      assert_lost "(expired): #{OFF}"
    end

    def test_a_paused_program_is_told_how_late_it_was_in_tenths_that_are_rounded_down
      { 6299 => '4.2', 7000 => '5.0' }.each do |stall_ms, seconds|
        hold
        stall(stall_ms)
        assert_lost "(expired): #{late(seconds)}"
      end
    end

    def test_a_renewal_without_an_answer_is_not_blamed_on_the_program
      hold
      advance(6000)
      assert_lost "(expired): #{UNCONFIRMED}"
    end

    def test_two_late_steps_add_up_and_the_program_is_blamed_from_a_sixth_of_the_lease
      { 499 => UNCONFIRMED, 500 => late('1.0') }.each do |second_ms, cause|
        hold
        stall(2500)
        stall_past_expiry(second_ms)
        assert_lost "(expired): #{cause}"
      end
    end

    def test_delays_of_up_to_100_ms_do_not_add_up
      { 100 => UNCONFIRMED, 101 => late('0.2') }.each do |delay_ms, cause|
        hold(lease: 0.6)
        stall(200 + delay_ms)
        stall_past_expiry(delay_ms)
        assert_lost "(expired): #{cause}"
      end
    end

    def test_a_confirmed_renewal_clears_the_lateness
      hold
      stall(5000)
      confirm_renewal
      advance(6000)
      assert_lost "(expired): #{UNCONFIRMED}"
    end

    def test_a_dead_server_is_not_blamed_on_the_program_even_if_the_program_was_late_too
      hold
      fail_round
      stall(9000)
      assert_lost "(expired): #{UNCONFIRMED}"
    end

    def test_a_confirmed_renewal_clears_an_outage
      hold
      fail_round
      until_connecting
      connect(keepalive_s: 3600)
      confirm_renewal
      stall(9000)
      assert_lost "(expired): #{late('7.0')}"
    end

    def test_the_notice_of_the_server_gets_a_cause_only_if_the_lease_is_over
      [[true, Constants::DROP_LEASE_OVER, "(lease_over): #{late('5.0')}"],
       [false, Constants::DROP_LEASE_OVER, "(lease_over): #{OFF}"],
       [true, Constants::DROP_OPERATOR, '(operator)']].each do |auto_extend, reason, ending|
        hold(auto_extend:)
        @now += 7000 * MS
        reply(:dropped, token: 7, reason:)
        assert_lost ending
      end
    end

    def test_a_grant_that_is_read_too_late_says_so
      call, request = acquire(lease: 1)
      sent
      @now += 1000 * MS
      reply(:granted, request_id: request.id, token: 7, waited_ms: 0)
      assert_equal lost('(expired): its lease had ended when the client read the grant'), outcome(call).message
    end

    def test_a_forgotten_ticket_says_so_unless_its_renewal_was_off_anyway
      { true => FORGOTTEN, false => OFF }.each do |auto_extend, cause|
        hold(auto_extend:)
        @core.tickets.on_garbage_collected(@ticket, @now)
        advance(6000)
        assert_lost "(expired): #{cause}"
      end
    end

    private

    # By default, the renewal is due after 2 s, and the ticket expires after 5.988 s.
    def hold(lease: 6, auto_extend: true)
      start('ticketing://one:1')
      connect(keepalive_s: 3600)
      @ticket = held(lease:, auto_extend:)
    end

    def stall(milliseconds)
      @core.on_time(@now += milliseconds * MS)
    end

    def stall_past_expiry(milliseconds)
      @core.on_time(@now = @ticket.expires_ns + (milliseconds * MS))
    end

    def confirm_renewal
      reply(:extended, request_id: sent.assoc('extend').last[:request_id], lease_ms: 6000)
    end

    def until_connecting
      1000.times { @core.link.attempting? ? break : advance(1) }
    end

    def fail_round
      @core.disconnected(@core.link.serial, ConnectionError.new('reset by peer'), @now)
      until_connecting
      @core.disconnected(@core.link.serial, ConnectionError.new('connection refused'), @now)
    end

    def late(seconds)
      "the client ran at least #{seconds} s late, because the program was blocked or paused"
    end

    def lost(ending)
      "the ticket for #{Arguments.quoted(['k'])} with token 7 is lost #{ending}"
    end

    def assert_lost(ending)
      @core.tickets.extend_lease(@ticket, 1, call = Call.new, @now)
      assert_equal lost(ending), outcome(call).message
      assert_equal [lost(ending)], warnings.grep(/is lost/)
    end
  end
end
