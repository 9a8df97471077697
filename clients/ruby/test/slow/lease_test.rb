# frozen_string_literal: true

require_relative '../helper'

module Ticketing
  # Tests that wait for a real lease to pass.
  class LeaseTest < Minitest::Test
    include Connecting

    # REQ-HOST-EXPIRED
    def test_an_inherited_ticket_is_lost_when_its_lease_ends
      connect do |client|
        ticket = client.acquire(name, lease: 10 * UNIT_S)
        child = fork do
          sleep ticket.remaining + 0.001
          exit!(ticket.lost_reason == :expired && ticket.remaining.zero?)
        end
        assert_predicate Process.wait2(child).last, :success?
      end
    end

    # REQ-HOST-TURNS
    def test_a_job_that_never_calls_the_client_keeps_its_ticket
      connect do |client|
        client.acquire(name, lease: 40 * UNIT_S) do |ticket|
          Fiber.new(blocking: true) { sleep 2 * ticket.lease }.resume
          refute_predicate ticket, :lost?
        end
      end
    end
  end
end
