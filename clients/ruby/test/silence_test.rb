# frozen_string_literal: true

require_relative 'rig'

module Ticketing
  # Tests the times at which the core pings a silent leader, sends scouts and moves on.
  class SilenceTest < Minitest::Test
    include Rig

    def setup
      start('ticketing://a:1,b:1,c:1')
      connect(role: Constants::ROLE_LEADER, leader: 'a:1', keepalive_s: 2)
      drain
      @effects.clear
    end

    def hosts
      drain
      @effects.grep(Effects::ConnectTo).map { |effect| effect.endpoint.host }
    end

    def disconnects
      drain
      @effects.grep(Effects::Disconnect).map(&:serial)
    end

    # REQ-ALIVE-EARLY REQ-SCOUT-START
    def test_a_request_causes_a_ping_and_then_a_scout
      acquire
      assert_equal ['acquire'], sent.map(&:first)
      advance(249)
      assert_empty sent
      advance(1)
      assert_equal ['ping'], sent.map(&:first)
      advance(999)
      assert_empty hosts
      advance(1)
      assert_equal [['b'], []], [hosts, disconnects]
    end

    def test_a_client_whose_requests_are_answered_never_pings
      (1..99).each do |token|
        _, request = acquire(lease: 60, auto_extend: false)
        assert_equal ['acquire'], sent.map(&:first)
        advance(200)
        reply(:granted, request_id: request.id, token:, waited_ms: 0)
        advance(token % 7 * 50)
      end
    end

    def test_arriving_bytes_postpone_the_scout
      advance(2000)
      assert_equal ['ping'], sent.map(&:first)
      20.times do
        advance(900)
        reply(:dropped, token: 9, reason: 1)
      end
      assert_empty sent + hosts
    end

    # REQ-SCOUT-AGAIN REQ-SCOUT-END REQ-ALIVE-DEAD
    def test_scouts_that_reach_nobody_end_with_the_connection
      advance(5999)
      assert_equal [%w[b c b], [2, 3]], [hosts, disconnects]
      advance(1)
      assert_equal [2, 3, 1, 4], disconnects
      assert_empty warnings
    end

    # REQ-ALIVE-STOPPED
    def test_a_late_timer_is_allowed_for_only_once
      [[], [1]].each do |expected|
        @core.on_time(@now += 7_000 * MS)
        assert_equal expected, disconnects
      end
    end
  end
end
