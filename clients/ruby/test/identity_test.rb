# frozen_string_literal: true

require_relative 'rig'

module Ticketing
  # REQ-BYTES-COPIES: tests the client id in the hellos of cores that have drawn the same random number.
  class IdentityTest < Minitest::Test
    include Rig
    include Stubbing

    RANDOM = 0xf0f0_f0f0_f0f0_f0f0

    def setup; end

    def nonce(ending)
      ['n' * 8, ending].pack('a8Q>')
    end

    # Starts a core, and returns the id with which it answers a greeting that has this ending.
    def first_id(ending, **identity)
      with_stub(SecureRandom, :random_number, RANDOM) { start('ticketing://a:1,b:1', **identity) }
      connect(role: Constants::ROLE_LEADER, leader: 'a:1', keepalive_s: 2, nonce: nonce(ending))
      @hello[:client_id]
    end

    def test_copies_that_get_different_greetings_send_different_ids
      assert_equal 0x71f2_f3f4_f5f6_f7f8, first_id(0x8102_0304_0506_0708, client_id: nil)
      assert_equal 0xf0f0_f0f0_f0f0_f0f1, first_id(1, client_id: nil)
    end

    def test_the_scout_and_later_connections_keep_the_id
      id = first_id(1, client_id: nil)
      advance(3000)
      scout = drain.grep(Effects::ConnectTo).last.serial
      @core.receive(scout, ['TICKET', 4, 5, 1, 1, nonce(2)].pack('a6CCCCa16'), @now)
      assert_equal id, ServerSide.decode_request(drain.grep(Effects::Send).last.data).last[:client_id]
      @core.disconnected(@core.link.serial, ConnectionError.new('closed'), @now)
      advance(200)
      connect(nonce: nonce(4))
      assert_equal [id, 3], @hello.values_at(:client_id, :connection)
    end

    def test_a_given_id_is_sent_unchanged
      assert_equal 42, first_id(1, client_id: 42)
    end

    def test_a_successor_changes_its_new_id_even_if_the_first_was_given
      assert_equal RANDOM ^ 1, first_id(1, client_id: 42, successor: true)
    end
  end
end
