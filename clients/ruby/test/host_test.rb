# frozen_string_literal: true

require_relative 'helper'
require 'stringio'

module Ticketing
  # Tests the client against what its host does: slow callbacks, dying threads and unwinding.
  class HostTest < Minitest::Test
    include Connecting
    include Stubbing

    def setup
      @output = StringIO.new
      @logger = Logger.new(@output, level: :info)
    end

    def await_log(text)
      TestServer.eventually("the log has #{text.inspect}") { @output.string.include?(text) }
    end

    def test_a_blocked_logger_delays_neither_calls_nor_the_notice_of_a_loss
      gate = Thread::Queue.new
      logger = Logger.new(@output, level: :warn, formatter: ->(*) { gate.pop.to_s })
      connect(logger:) do |client|
        told = Thread::Queue.new
        release_from_other_client(client.acquire(name).on_lost { |reason| told << reason })
        assert_includes(%i[not_held other_client], with_timeout { told.pop })
        assert(with_timeout { client.acquire(name) { |ticket| ticket.extend && true } })
      ensure
        gate.close
      end
    end

    # Returns the fiber storage that a forked worker's first event sees.
    def storage_after_a_fork(lazy:)
      skip 'fiber storage needs Ruby 3.2' unless Fiber.respond_to?(:[])

      parent = Process.pid
      IO.pipe do |reader, writer|
        on_event = ->(_) { writer.puts(Fiber[:request]) unless Process.pid == parent }
        client = Fiber.new(storage: { request: 'none' }) { connect(lazy:, on_event:) }.resume
        worker = fork do
          Fiber[:request] = 'first'
          client.ping
          sleep TestServer::PATIENCE_S
        ensure
          exit!
        end
        with_timeout { reader.gets.chomp }
      ensure
        Process.kill(:KILL, worker) && Process.wait(worker) if worker
        client&.close
      end
    end

    def test_events_after_a_fork_do_not_have_the_fiber_storage_of_the_first_request
      assert_equal %w[none none], [storage_after_a_fork(lazy: true), storage_after_a_fork(lazy: false)]
    end

    # REQ-HOST-APART
    def test_a_logger_may_use_the_client
      client = nil
      logger = Logger.new(@output, level: :warn, formatter: ->(*) { "pinged #{client.ping.inspect}" })
      client = connect(logger:)
      release_from_other_client(client.acquire(name))
      await_log('pinged nil')
    ensure
      client&.close
    end

    def test_a_failing_or_stuck_on_lost_block_does_not_stop_the_others
      gate = Thread::Queue.new
      told = Thread::Queue.new
      connect(logger: @logger) do |client|
        [proc { raise NotImplementedError }, proc { Thread.exit }, proc { gate.pop }].each_with_index do |block, number|
          release_from_other_client(client.acquire(name).on_lost(&block).on_lost { told << number })
          assert_equal(number, with_timeout { told.pop })
        end
        await_log('NotImplementedError')
      ensure
        gate.close
      end
    end

    def test_the_event_hook_is_still_called_after_it_raises
      seen = []
      hook = lambda do |event|
        seen << event.kind
        raise NotImplementedError
      end
      connect(on_event: hook) { |client| client.acquire(name) { nil } }
      TestServer.eventually('all events came') { seen.include?(:released) }
      assert_equal %i[connected granted released], seen.first(3)
    end

    # REQ-HOST-DEATH
    def test_the_death_of_the_clients_thread_fails_everything
      [proc(&:kill), proc { |thread| thread.raise(SystemStackError) }].each do |ending|
        before = Thread.list
        connect(logger: @logger) do |client|
          told = Thread::Queue.new
          ticket = client.acquire(name).on_lost { |reason| told << reason }
          waiting = Thread.new { assert_raises(ClosedError) { client.acquire(name, lease: 0.001) } }
          TestServer.eventually('the call waits') { waiting.stop? }
          ending.call((Thread.list - before).find { |thread| thread.name == 'ticketing' })
          assert_equal(:closed, with_timeout { told.pop })
          with_timeout { waiting.join }
          assert_raises(ClosedError) { client.ping }
          release_from_other_client(ticket)
        end
      end
      await_log('SystemStackError')
    end

    # REQ-HOST-DEATH
    def test_the_client_serves_new_calls_after_memory_has_run_out
      before = Thread.list
      connect(logger: @logger) do |client|
        told = Thread::Queue.new
        ticket = client.acquire(name).on_lost { |reason| told << reason }
        (Thread.list - before).find { |thread| thread.name == 'ticketing' }.raise(NoMemoryError)
        assert_equal(:closed, with_timeout { told.pop })
        assert_raises(LostError) { ticket.release }
        assert_nil client.adopt("#{ticket.token}:#{name}").release
      end
      await_log('NoMemoryError')
    end

    # REQ-HOST-DEATH: memory runs out while the client starts a call, and while it delivers the result.
    def test_a_call_that_runs_out_of_memory_fails_instead_of_hanging
      connect do |client|
        [Request, Ticket].each do |type|
          with_stub(type, :new, ->(*) { raise NoMemoryError }) do
            assert_raises(ClosedError) { with_timeout { client.acquire(name) } }
          end
          assert_nil client.ping
        end
        assert_nil client.adopt("#{client.inspect(name).holders.first.token}:#{name}").release
      end
    end

    # REQ-HOST-DEATH
    def test_the_client_reconnects_while_ruby_can_start_no_thread
      TestProxy.open do |proxy|
        Ticketing.connect("ticketing://127.0.0.1:#{proxy.port}", logger: @logger) do |client|
          with_stub(Threads, :start, nil) do
            proxy.cut
            assert client.acquire(name) { true }
          end
        end
      end
    end

    # REQ-HOST-STALL: a release that was written to the dead connection would be resent, and `not_held`
    # would then count as success.
    def test_a_release_after_a_stall_finds_the_loss_although_the_connection_has_ended
      TestProxy.open do |proxy|
        Ticketing.connect("ticketing://127.0.0.1:#{proxy.port}", logger: @logger) do |client|
          ticket = client.acquire(name, lease: 3600)
          driver = client.send(:driver)
          stalled, gate = Array.new(2) { Thread::Queue.new }
          driver.post { (stalled << true) && gate.pop }
          stalled.pop
          proxy.cut
          assert driver.instance_variable_get(:@readers).last.wait_readable(TestServer::PATIENCE_S)
          connect { |other| other.adopt("#{ticket.token}:#{name}").release }
          releasing = Thread.new { assert_raises(LostError) { ticket.release } }
          TestServer.eventually('the release is queued') { !driver.instance_variable_get(:@inbox).empty? }
          gate.close
          assert_equal :not_held, releasing.value.reason
        ensure
          gate&.close
        end
      end
    end

    def test_infinity_means_no_limit
      endless = Float::INFINITY
      assert_equal Constants::WAIT_MS_FOREVER, Arguments.wait_ms(endless)
      connect(connect_for: endless, reply_timeout: endless) do |client|
        assert client.acquire(name, wait_timeout: endless, &:extend)
        assert_raises(InvalidArgumentError) { client.acquire(name, lease: endless) }
      end
    end

    # REQ-SCOPE-NOMASK
    def test_a_loss_does_not_replace_the_kill_of_a_thread
      connect(logger: @logger) do |client|
        tickets = Thread::Queue.new
        worker = Thread.new do
          client.acquire(name) { |ticket| (tickets << ticket) && sleep }
        rescue LostError
          :carried_on
        end
        release_from_other_client(tickets.pop, wait: true)
        assert_nil worker.kill.value
      end
    end

    def test_a_loss_does_not_replace_a_timeout
      connect do |client|
        ticket = client.acquire(name)
        assert_raises(Timeout::Error) do
          Timeout.timeout(10 * UNIT_S) do
            client.adopt(ticket.hand_over) { |adopted| release_from_other_client(adopted, wait: true) && sleep }
          end
        end
      end
    end

    def test_calls_work_in_a_signal_trap
      client = connect
      ticket = client.acquire(name)
      child = fork { exit!(in_a_trap { client.ping }.nil?) }
      assert_predicate Process.wait2(child).last, :success?
      assert_equal([nil] * 4, in_a_trap { [ticket.release, client.close, client.close, ticket.release] })
    end

    def in_a_trap
      results = Thread::Queue.new
      before = trap('USR1') do
        results << yield
      rescue StandardError => e
        results << e
      end
      Process.kill('USR1', Process.pid)
      results.pop
    ensure
      trap('USR1', before)
    end

    # REQ-EVENT-QUIET
    def test_threads_that_share_a_key_log_nothing
      connect(logger: @logger) do |client|
        Array.new(4) { Thread.new { 25.times { client.acquire(name) { client.ping } } } }.each(&:join)
      end
      assert_empty @output.string
    end

    # REQ-CONNECT-LAZY
    def test_a_lazy_client_connects_on_first_use
      socket_folder do |folder|
        Ticketing.connect("ticketing+unix://#{folder}/socket", lazy: true) do |client|
          server = TestServer.new('--listen', "unix:#{folder}/socket")
          assert client.acquire(name) { true }
        ensure
          server&.kill
        end
      end
    end
  end
end
