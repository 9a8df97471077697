# frozen_string_literal: true

require_relative 'helper'
require 'minitest/mock'

module Ticketing
  # Tests calls that run the core on their own thread.
  class LoanTest < Minitest::Test
    include Connecting

    # Long enough for a test to act during one loan, and shorter than the keep-alive.
    LENGTH_NS = 2_000_000_000

    def loan
      @client.instance_variable_get(:@driver).instance_variable_get(:@loan)
    end

    # Calls the client from the current thread until the driver lends the core.
    def borrow
      loan.instance_variable_set(:@length_ns, LENGTH_NS)
      TestServer.eventually('the core is lent') { 3.times { @client.ping } && loan.open }
    end

    # Runs the block on a thread that has a loan.
    def lent(url = TestServer.shared.url, **options)
      Ticketing.connect(url, logger: Logger.new(nil), **options) do |client|
        @client = client
        loan.instance_variable_set(:@patience_ns, (UNIT_S * 1e9).to_i)
        patiently { Thread.new { borrow || yield(client) }.value }
      end
    end

    # Returns whether a call from the current thread runs on it.
    def inline?
      thread = @client.instance_variable_get(:@driver).call do |_, call|
        call.settle(Thread.current, nil)
        nil
      end
      thread == Thread.current
    end

    # Starts a thread that waits for the test's key.
    def waiter
      thread = Thread.new do
        Thread.current.report_on_exception = false
        borrow
        Thread.current[:calling] = true
        @client.acquire(name) { :granted }
      end
      Thread.pass until thread[:calling] && thread.stop?
      thread
    end

    # Releases a ticket through another client, and waits until the notice is in the socket, or read.
    def drop(ticket)
      socket = loan.instance_variable_get(:@stream)&.socket
      connect { |other| other.send(:driver).call { |*args| release_as_other(ticket, *args) } }
      held = ticket.instance_variable_get(:@held)
      TestServer.eventually('the notice has come') { held.state == :lost || (loan.open && socket&.wait_readable(0)) }
    end

    # Unlike `adopt`, this leaves the holder as the client that the server notifies.
    def release_as_other(ticket, core, call, now_ns)
      request = Request.new(Constants::OP_ACQUIRE, nil, now_ns)
      request.keys = request.shown_keys = [ticket.key]
      held = HeldTicket.new(ticket.token, request, now_ns)
      core.tickets.release(held, call, now_ns)
      nil
    end

    def at_depth(frames, &block)
      frames.zero? ? yield : at_depth(frames - 1, &block)
    end

    def test_only_a_plain_thread_with_room_on_its_stack_borrows
      lent do
        TestServer.eventually('a call runs on its thread') { borrow || inline? }
        refute(at_depth(600) { inline? })
        borrow
        refute Fiber.stub(:scheduler, true) { inline? }
        borrow
        refute Thread.stub(:main, Thread.current) { inline? }
      end
    end

    def test_a_renewal_ends_the_loan
      lent do |client|
        client.acquire(name, lease: 4.5, auto_extend: true) do |ticket|
          refute loan.open
          first = ticket.expires_at
          TestServer.eventually('the ticket is renewed') { ticket.expires_at > first + 1 }
        end
      end
    end

    def test_there_is_no_loan_while_a_block_waits_for_a_loss
      lent do |client|
        told = Thread::Queue.new
        ticket = client.acquire(name).on_lost { |reason| told << reason }
        10.times { refute(client.ping || inline?) }
        drop(ticket)
        assert_equal :other_client, told.pop
        TestServer.eventually('loans resume') { borrow || inline? }
      end
      connect(on_event: proc {}) do |client|
        @client = client
        assert Thread.new { Array.new(10) { client.ping || inline? } }.value.none?
      end
    end

    def test_a_loan_hides_no_loss
      lent do |client|
        drop(ticket = client.acquire(name))
        assert_equal :other_client, ticket.lost_reason
        borrow
        drop(ticket = client.acquire(name))
        assert_raises(LostError) { ticket.hand_over }
      end
    end

    # REQ-STOP-CLEAN
    def test_an_interrupted_borrower_leaves_nothing_behind
      connect do |holder|
        lent do |client|
          holder.acquire(name) do
            assert_nil waiter.kill.value
            assert_raises(IOError) { waiter.tap { |thread| thread.raise(IOError) }.join }
            borrow
            assert_raises(Timeout::Error) { Timeout.timeout(UNIT_S / 10) { client.acquire(name) } }
            TestServer.eventually('nobody waits') { client.inspect(name).waiter_count.zero? }
          end
        end
      end
    end

    def test_interrupts_at_any_moment_leave_the_client_whole
      lent do |client|
        kept = client.acquire("#{name}-kept")
        100.times do |number|
          thread = Thread.new { loop { client.acquire(name) { nil } } }
          sleep((number % 20) / 10_000.0)
          thread.kill.join
        end
        assert client.acquire(name) { true }
        assert_nil kept.release
      end
    end

    def test_the_driver_finishes_a_long_wait
      connect do |holder|
        lent do |client|
          thread = holder.acquire(name) { waiter.tap { client.ping } }
          assert_equal :granted, thread.value
        end
      end
    end

    def test_another_thread_closes_while_a_borrower_waits
      connect do |holder|
        lent do |client|
          holder.acquire(name) do
            thread = waiter
            client.close
            assert_raises(ClosedError) { thread.join }
          end
        end
      end
    end

    def test_a_connection_that_breaks_during_a_loan_is_replaced
      TestProxy.open do |proxy|
        lent("ticketing://127.0.0.1:#{proxy.port}") do |client|
          ticket = client.acquire(name)
          proxy.cut
          assert_nil ticket.extend.release
        end
      end
    end

    # REQ-FORK-SOCKET
    def test_a_child_leaves_a_lent_socket_alone
      lent do |client|
        drop(ticket = client.acquire(name))
        child = fork { exit!(Thread.new { ticket.lost? }.join && client.acquire(name) { true }) }
        assert_predicate Process.wait2(child).last, :success?
        assert_equal :other_client, ticket.lost_reason
      end
    end

    # REQ-HOST-DEATH
    def test_memory_runs_out_during_a_loan
      lent do |client|
        ticket = client.acquire(name)
        Request.stub(:new, ->(*) { raise NoMemoryError }) { assert_raises(ClosedError) { client.ping } }
        TestServer.eventually('the ticket is lost') { ticket.lost_reason == :closed }
        assert_nil client.adopt("#{ticket.token}:#{name}").release
      end
    end

    # REQ-HOST-DEATH
    def test_the_driver_dies_during_a_loan
      lent do |client|
        ticket = client.acquire(name)
        client.instance_variable_get(:@driver).instance_variable_get(:@thread).kill.join
        assert_equal :closed, ticket.lost_reason
        assert_raises(ClosedError) { client.ping }
        take_away(ticket)
      end
    end
  end
end
