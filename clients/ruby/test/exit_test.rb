# frozen_string_literal: true

require_relative 'helper'

module Ticketing
  # REQ-SHUT-EXIT REQ-SHUT-EXITONLY: tests what a program leaves behind when it ends.
  class ExitTest < Minitest::Test
    include Connecting

    WORKER = <<~RUBY
      Thread.new do
        loop do
          client.acquire(key, lease: 3600) { |ticket| puts ticket.token; sleep }
        rescue => e
          warn e.inspect
        end
      end
    RUBY

    CLEANING_WORKER = <<~RUBY
      ready = Queue.new
      Thread.new do
        client.acquire(key, lease: 3600) do |ticket|
          puts ticket.token
          ready << true
          sleep
        ensure
          ticket.extend
          puts 'cleaning up'
          $stdin.gets
        end
      end
      ready.pop
    RUBY

    # Lets the single test server stand in for a cluster, whose URL can have a name that was never looked up.
    ANY_ENDPOINTS = <<~RUBY
      require 'ticketing'
      Ticketing.const_get(:Service).prepend(Module.new { def expects_cluster? = false })
    RUBY

    # Holds keys in nested blocks. At a second for each key, the exit would outlast the test's patience.
    NESTED = <<~RUBY.freeze
      def hold(client, key, count = #{(2 * TestServer::PATIENCE_S).ceil}, &last)
        client.acquire("\#{key}-\#{count}", lease: 3600) { |ticket| count == 1 ? yield(ticket) : hold(client, key, count - 1, &last) }
      end
    RUBY

    # Runs a program that prints a token, and yields its input, its output, its process id and the token.
    # Returns the rest of its output.
    def run_program(text, options = '', url: TestServer.shared.url, first: '')
      program = "$stdout.sync = true; key = ARGV[1]; client = Ticketing.connect(ARGV[0], #{options})\n#{text}"
      Open3.popen2e(RbConfig.ruby, '--disable-gems', '-I', File.expand_path('../lib', __dir__), '-e', first,
                    '-e', "require 'ticketing'", '-e', program, url, name) do |input, output, process|
        @token = Integer(with_timeout { output.gets })
        yield input, output, process.pid if block_given?
        input.close
        with_timeout { output.read.tap { process.join } }
      ensure
        Process.kill(:KILL, process.pid) if process.alive?
      end
    end

    def free?
      connect { |client| client.try_acquire(name) { true } }
    end

    def assert_still_held
      connect { |client| assert_nil client.adopt("#{@token}:#{name}").release }
    end

    def test_sigterm_ends_a_worker_loop_and_frees_its_key
      assert_empty(run_program("#{WORKER}sleep") { |_, _, pid| Process.kill(:TERM, pid) })
      assert free?
    end

    def test_a_signal_at_any_step_of_starting_a_client_ends_the_program
      assert_exits_after_every_step('start')
    end

    def test_a_signal_during_the_exit_does_not_stop_the_release
      run_program(CLEANING_WORKER) do |_, output, pid|
        assert_equal("cleaning up\n", with_timeout { output.gets })
        Process.kill(:TERM, pid)
        with_timeout { output.read }
      end
      assert free?
    end

    # Runs a program with nested blocks, and takes its server away. Returns the rest of its output.
    def run_without_a_server(text)
      server = TestServer.new
      run_program("#{NESTED}begin; #{text}; ensure; puts 'unwound'; end", url: server.url) do |_, _, pid|
        server = server.kill && nil
        yield pid if block_given?
      end
    ensure
      server&.kill
    end

    def test_exit_waits_once_for_all_blocks
      assert_includes run_without_a_server('hold(client, key) { puts _1.token; $stdin.gets; exit }'), 'unwound'
    end

    def test_sigterm_waits_once_for_all_blocks_of_each_thread
      program = <<~RUBY
        ready = Queue.new
        Thread.new { hold(client, 'worker') { ready << true; sleep } }
        hold(client, key) { ready.pop; puts _1.token; sleep }
      RUBY
      assert_includes run_without_a_server(program) { |pid| Process.kill(:TERM, pid) }, 'unwound'
    end

    def test_a_ticket_outside_a_block_is_released_silently
      assert_empty run_program('puts client.acquire(key, lease: 3600).on_lost { nil }.token')
      assert free?
    end

    def test_a_ticket_that_was_dropped_with_its_thread_is_released
      run_program('Thread.new { puts client.acquire(key, lease: 3600).token }.join; 3.times { GC.start }')
      assert free?
    end

    def test_a_thread_keeps_its_key_until_it_has_unwound
      run_program(CLEANING_WORKER) do |_, output|
        assert_equal("cleaning up\n", with_timeout { output.gets })
        refute free?
      end
      assert free?
    end

    # REQ-SHUT-EXITLAST: a handler that was registered before the client was loaded runs last.
    def test_exit_handlers_run_before_anything_is_released
      handler = "at_exit { $ticket.extend; puts 'cleaning up'; $stdin.gets }"
      run_program('puts ($ticket = client.acquire(key, lease: 3600)).token', first: handler) do |_, output|
        assert_equal("cleaning up\n", with_timeout { output.gets })
        refute free?
      end
      assert free?
    end

    def test_nothing_is_released_with_release_on_close_off
      assert_empty run_program("#{WORKER}$stdin.gets", 'release_on_close: false')
      assert_still_held
    end

    # REQ-SHUT-LEFT
    def test_close_leaves_the_key_of_a_running_block_even_if_an_exit_follows
      assert_match(/\Aticketing: the client was closed with 1 unreleased/, run_program("#{WORKER}$stdin.gets; client.close"))
      assert_still_held
    end

    def test_close_frees_the_key_of_a_block_that_stops
      assert_empty run_program(<<~RUBY)
        begin
          client.acquire(key, lease: 3600) do |ticket|
            puts ticket.token
            $closing = Thread.new { client.close }
            sleep 0.001 until ticket.lost?
          end
        rescue Ticketing::LostError
          $closing.join
        end
      RUBY
      assert free?
    end

    def test_an_exit_in_a_block_frees_its_key_before_the_client_is_closed
      assert_empty run_program('Ticketing.connect(ARGV[0]) { |own| own.acquire(key, lease: 3600) { puts _1.token; exit } }')
      assert free?
    end

    def test_nothing_is_released_after_a_hand_over
      assert_empty run_program('puts client.acquire(key, lease: 3600).hand_over.to_i')
      assert_still_held
    end

    def test_a_forked_child_releases_nothing
      assert_empty run_program("#{WORKER}$stdin.gets; Process.wait(fork { client.ping }); exit!")
      assert_still_held
    end

    def test_exit_in_a_block_frees_the_key_of_a_worker_that_skips_exit_handlers
      assert_empty run_program(<<~RUBY)
        worker = fork do
          client.acquire(key, lease: 3600) { |ticket| puts ticket.token; exit }
        ensure
          exit!
        end
        Process.wait(worker)
      RUBY
      assert free?
    end

    def test_an_exit_reconnects_to_release
      TestProxy.open do |proxy|
        run_program(CLEANING_WORKER, url: "ticketing://localhost:#{proxy.port}") do |_, output|
          assert_equal("cleaning up\n", with_timeout { output.gets })
          proxy.cut
        end
        assert free?
      end
    end

    def test_an_exit_looks_up_a_name_that_it_needs_to_release
      TestProxy.open do |proxy|
        url = "ticketing://127.0.0.1:#{proxy.port},localhost:#{URI(TestServer.shared.url).port}"
        run_program(CLEANING_WORKER, url:, first: "$stderr.reopen(File::NULL)\n#{ANY_ENDPOINTS}") do |_, output|
          assert_equal("cleaning up\n", with_timeout { output.gets })
          proxy.close
        end
        assert free?
      end
    end

    # The fake look-up can't be killed, like a real one in Ruby 3.1.
    def test_an_exit_releases_while_a_look_up_is_stuck
      run_program(<<~RUBY) { TestServer.eventually('the key is free') { free? } }
        ticket = client.acquire(key, lease: 3600)
        began = Queue.new
        Addrinfo.define_singleton_method(:getaddrinfo) do |*|
          Thread.handle_interrupt(Object => :never) { (began << true) && $stdin.gets }
        end
        Thread.new { Ticketing.connect('ticketing://stuck.test') }
        began.pop
        puts ticket.token
      RUBY
    end

    def test_a_loss_just_before_the_exit_is_logged
      program = 'ticket = client.acquire(key); puts ticket.token; $stdin.gets; ticket.extend rescue nil'
      printed = run_program(program) { connect { |client| client.adopt("#{@token}:#{name}").release } }
      assert_match(/\Aticketing: the ticket .* is lost/, printed)
    end
  end
end
