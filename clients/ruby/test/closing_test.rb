# frozen_string_literal: true

require_relative 'rig'

module Ticketing
  # REQ-SHUT-OPTION REQ-SHUT-LEFT: tests the core's `close` with the default options.
  class CoreClosingTest < Minitest::Test
    include Rig

    def setup
      start('ticketing://one:1', release_on_close: nil)
      connect
    end

    def close
      @core.close(nil, @now)
    end

    def release(ticket)
      Call.new.tap { |call| @core.tickets.release(ticket, call, @now) }
    end

    def test_close_cancels_a_waiter_and_leaves_a_held_ticket
      ticket = held('a')
      acquire('b')
      sent
      close
      assert_equal ['cancel'], sent.map(&:first)
      reply(:cancelled, request_id: 3)
      advance(999)
      refute_predicate @core, :ended?
      advance(1)
      assert_predicate @core, :ended?
      assert_equal :closed, outcome(release(ticket)).reason
      assert_empty sent
      assert_equal ['the client was closed with 1 unreleased ticket ("a"), whose keys stay locked until their leases ' \
                    'end; release each ticket before you close the client, or pass release_on_close: true if no work ' \
                    'can still be running'], warnings
    end

    def test_the_warning_names_the_oldest_three_tickets
      %w[a b c d e].each_with_index { |key, at| held(key, token: 9 - at) }
      close
      advance(1000)
      assert_includes warnings.join, '5 unreleased tickets ("a", "b", "c" and 2 more),'
    end

    def test_close_ends_with_the_last_release_of_a_holder_or_an_interrupted_call
      ticket = held('a')
      _, crossed = acquire('b')
      sent
      reply(:granted, request_id: crossed.id, token: 8, waited_ms: 0)
      close
      assert_empty sent
      released = release(ticket)
      assert_equal ['release'], sent.map(&:first)
      reply(:released, request_id: 3)
      assert_equal :closed, outcome(released).reason
      refute_predicate @core, :ended?
      @core.abandon(crossed, @now)
      assert_equal ['release'], sent.map(&:first)
      reply(:released, request_id: 4)
      assert_predicate @core, :ended?
      assert_empty warnings
    end
  end
end
