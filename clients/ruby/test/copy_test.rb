# frozen_string_literal: true

require_relative 'helper'

module Ticketing
  # Tests copies of clients and tickets, such as those that `deep_dup` makes in Rails.
  class CopyTest < Minitest::Test
    include Connecting

    def test_copies_of_a_lazy_client_exclude_each_other
      connect(lazy: true) do |client|
        assert_raises(TypeError) { Marshal.dump(client) }
        copies = [client.dup, client.clone]
        client.acquire(name) { copies.each { |copy| assert_nil copy.try_acquire(name) } }
      end
    end

    # REQ-TICKET-REACH
    def test_a_ticket_is_renewed_after_its_copies_are_collected
      assert_renewed { |ticket| ticket.tap(&:dup).tap(&:clone) }
    end

    # REQ-TICKET-REACH
    def test_a_copy_keeps_its_ticket_renewed
      assert_renewed(&:dup)
      assert_renewed { |ticket| ticket.freeze.clone }
    end

    # Keeps only what the block returns. Another thread runs it, so that nothing stays on the stack.
    def assert_renewed
      connect do |client|
        kept = Thread.new { yield client.acquire(name) }.value
        3.times do
          client.ping
          GC.start
        end
        client.ping
        assert kept.instance_variable_get(:@held).auto_extend
      end
    end
  end
end
