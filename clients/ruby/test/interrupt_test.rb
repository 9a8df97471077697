# frozen_string_literal: true

require_relative 'helper'
require_relative 'interrupter'

module Ticketing
  # REQ-STOP-CLEAN REQ-STOP-OWN: interrupts the client at every step. ExitTest does the same to a whole program.
  class InterruptTest < Minitest::Test
    include Connecting
    include Stubbing

    LEASE_S = 3600
    WAYS_OUT = {
      its_end: ->(hold) { hold.call { nil } },
      an_exception: lambda do |hold|
        hold.call { raise KeyError }
      rescue KeyError
        nil
      end,
      exit: lambda do |hold|
        hold.call { exit }
      rescue SystemExit
        nil
      end,
      break: ->(hold) { hold.call { break } },
      return: ->(hold) { hold.call { return } },
      throw: ->(hold) { catch { |tag| hold.call { throw tag } } }
    }.freeze
    # An exception takes the most steps, so the other ways are left to the slow tests.
    TESTED_WAYS = ENV.key?('TEST_EVERY_WAY') ? WAYS_OUT : WAYS_OUT.slice(:an_exception)

    def setup
      TestServer.shared
      @other_threads = Thread.list
    end

    # Yields an Interrupter until it has tried every step.
    def each_step(interrupt = Interrupter::SIGNAL)
      steps = Interrupter.new(interrupt)
      loop do
        yield steps
        break unless steps.step
      end
      assert_operator steps.tried.size, :>, 20
    end

    # Runs the block with a signal, and checks that the signal's exception comes out.
    def signal(steps, &block)
      steps.run(&block)
      assert_nil steps.step, 'the interrupt was swallowed'
    rescue Interrupter::Signalled
      nil
    end

    def client_threads
      Thread.list - @other_threads
    end

    def assert_threads_end(step)
      client_threads.each { |thread| assert thread.join(TestServer::PATIENCE_S), "a thread is left after #{step}" }
    end

    # The server handles a client's requests in order, so no waiting is needed.
    def assert_free(client, step)
      state = client.inspect(name)
      assert_equal [0, 0], [state.holder_count, state.waiter_count], "the key is in use after #{step}"
    end

    TESTED_WAYS.each do |way, leave|
      define_method(:"test_a_signal_frees_the_key_of_a_block_that_is_left_by_#{way}") do
        connect(lease: LEASE_S) do |client|
          each_step do |steps|
            signal(steps) { leave.call(->(&body) { client.acquire(name, &body) }) }
            assert_free(client, steps.step)
          end
        end
      end

      define_method(:"test_a_kill_frees_the_key_of_a_block_that_is_left_by_#{way}") do
        connect(lease: LEASE_S) do |client|
          each_step(Interrupter::KILL) do |steps|
            Thread.new { steps.run { leave.call(->(&body) { client.acquire(name, &body) }) } }.join
            assert_free(client, steps.step)
          end
        end
      end

      define_method(:"test_a_signal_closes_the_client_of_a_block_that_is_left_by_#{way}") do
        each_step do |steps|
          signal(steps) { leave.call(->(&body) { connect(lazy: true, &body) }) }
          assert_threads_end(steps.step)
        end
      end
    end

    def test_a_signal_frees_the_key_of_a_block_whose_thread_is_being_killed
      connect(lease: LEASE_S) do |client|
        each_step do |steps|
          Thread.new do
            steps.run { client.acquire(name) { Thread.exit } }
          rescue Interrupter::Signalled
            nil
          end.join
          assert_free(client, steps.step)
        end
      end
    end

    def test_a_signal_during_connect_leaves_no_thread
      each_step do |steps|
        signal(steps) { connect { nil } }
        assert_threads_end(steps.step)
      end
    end

    # REQ-SCOPE-UNTIED
    def test_a_release_goes_ahead_after_a_signal
      connect(lease: LEASE_S) do |client|
        each_step do |steps|
          ticket = client.acquire(name)
          signal(steps) { ticket.release }
          assert_free(client, steps.step)
        end
      end
    end

    def test_a_close_goes_ahead_after_a_signal
      each_step do |steps|
        client = connect(lazy: true)
        signal(steps) { client.close }
        assert_threads_end(steps.step)
      end
    end

    # REQ-SHUT-ENDS
    def test_a_connect_that_is_interrupted_before_the_greeting_closes_its_socket
      TCPServer.open('127.0.0.1', 0) do |listener|
        url = "ticketing://127.0.0.1:#{listener.local_address.ip_port}"
        connecting = Thread.new { Ticketing.connect(url, connect_for: :forever, logger: Logger.new(nil)) }
        socket = listener.accept
        assert connecting.kill.join(TestServer::PATIENCE_S)
        assert_empty socket.read
        assert_threads_end('the kill')
      ensure
        socket&.close
      end
    end

    # Makes the next call start a new thread for the client, as the first call after a fork does.
    def end_driver(client)
      client.instance_variable_get(:@driver).instance_variable_get(:@thread).tap { _1.raise(NoMemoryError) }.join
    end

    def test_a_signal_while_a_call_starts_the_clients_thread_does_not_affect_other_threads
      connect do |client|
        each_step do |steps|
          end_driver(client)
          signal(steps) { client.ping }
          assert_nil Thread.new { client.ping }.value
        end
      end
      assert_threads_end('close')
    end

    # REQ-SHUT-ENDS REQ-SHUT-AFTER
    def test_a_close_while_a_call_starts_the_clients_thread_ends_that_thread
      client = connect
      end_driver(client)
      real = Driver.method(:new)
      with_stub(Driver, :new, ->(*arguments) { real.call(*arguments).tap { client.close } }) do
        assert_raises(ClosedError) { client.ping }
      end
      assert_threads_end('close')
    end
  end
end
