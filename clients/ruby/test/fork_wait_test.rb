# frozen_string_literal: true

require_relative 'helper'

module Ticketing
  # Tests the wait before a fork with a fake resolver and a fake fork, so that it runs on every Ruby.
  class ForkWaitTest < Minitest::Test
    include Connecting
    include Stubbing

    # Stands in for `Process`. Its fork returns the names that are being looked up.
    def new_forker(running)
      Object.new.tap { |forker| forker.define_singleton_method(:_fork) { running.keys } }
    end

    def setup
      @gates = {}
      @forker = new_forker(@gates)
      ForkWait.install(@forker)
      @resolver = Resolver.new(self) { nil }
    end

    def teardown
      answer_all
      ForkWait.look_ups(:urgent, :background).each(&:join)
    end

    # The resolver's transport.
    def resolve(host)
      @gates[host].pop
      @gates.delete(host)
      ['127.0.0.1']
    end

    def begin_look_up(host, urgent: false)
      gate = @gates[host] = Thread::Queue.new
      @resolver.look_up(host, 0, urgent:)
      TestServer.eventually('the look-up has begun') { gate.num_waiting == 1 }
    end

    # Runs the block, and the next step whenever a fork is about to wait for a thread.
    def with_steps(*steps, &block)
      join = Threads.method(:join)
      step_and_join = lambda do |thread|
        steps.shift&.call if thread.status == 'sleep'
        join.call(thread)
      end
      with_stub(Threads, :join, step_and_join) { with_timeout(&block) }
    end

    def answer_all
      @gates.values.each(&:close)
    end

    def test_only_a_ruby_whose_fork_waits_gets_the_hook
      is_hooked = Process.method(:_fork).source_location.to_a.first.to_s.end_with?('fork_wait.rb')
      assert_equal Gem::Version.new(RUBY_VERSION) >= Gem::Version.new('3.4'), is_hooked
    end

    def test_the_hook_adds_no_public_method
      assert_equal [:_fork], @forker.singleton_methods
    end

    def test_a_later_hook_may_use_an_alias
      @forker.singleton_class.alias_method(:earlier_fork, :_fork)
      @forker.define_singleton_method(:_fork) { [:aliased, *earlier_fork] }
      begin_look_up('one.test')
      assert_equal [:aliased], with_steps(method(:answer_all)) { @forker._fork }
    end

    def test_an_earlier_hook_may_be_prepended
      forker = new_forker(@gates)
      forker.singleton_class.prepend(Module.new { define_method(:_fork) { [:prepended, *super()] } })
      ForkWait.install(forker)
      begin_look_up('one.test')
      assert_equal [:prepended], with_steps(method(:answer_all)) { forker._fork }
    end

    def test_the_gem_may_be_loaded_twice
      ForkWait.install(@forker)
      begin_look_up('one.test')
      assert_empty with_steps(method(:answer_all)) { @forker._fork }
    end

    def test_a_frozen_process_keeps_its_plain_fork
      forker = new_forker(@gates).freeze
      ForkWait.install(forker)
      begin_look_up('one.test')
      assert_equal(['one.test'], with_timeout { forker._fork })
    end

    def test_a_frozen_thread_gets_the_plain_fork
      begin_look_up('one.test')
      forking = Thread.new do
        Thread.current.freeze
        @forker._fork
      end
      assert_equal(['one.test'], with_timeout { forking.value })
    end

    def test_a_fork_waits_for_running_look_ups
      begin_look_up('one.test')
      begin_look_up('two.test', urgent: true)
      assert_empty with_steps(method(:answer_all)) { @forker._fork }
    end

    def test_a_fork_waits_for_a_look_up_that_was_given_up_or_closed
      [-> { @resolver.on_time(60 * Core::NS_PER_S) }, -> { @resolver.close }].each do |give_up|
        begin_look_up('one.test')
        give_up.call
        assert_empty with_steps(method(:answer_all)) { @forker._fork }
      end
    end

    def test_a_fork_does_not_wait_for_a_later_urgent_look_up
      begin_look_up('first.test')
      begin_other = lambda do
        begin_look_up('urgent.test', urgent: true)
        @gates['first.test'].close
      end
      assert_equal ['urgent.test'], with_steps(begin_other) { @forker._fork }
    end

    # Otherwise, the overlapping look-ups of many clients would keep a fork waiting for ever.
    def test_a_later_background_look_up_begins_after_the_fork
      begin_look_up('first.test')
      gate = @gates['later.test'] = Thread::Queue.new
      ask_for_other = lambda do
        before = Thread.list
        @resolver.look_up('later.test', 0, urgent: false)
        TestServer.eventually('its thread waits') { (Thread.list - before).all?(&:stop?) }
        assert_equal 0, gate.num_waiting
        @gates['first.test'].close
      end
      assert_equal ['later.test'], with_steps(ask_for_other) { @forker._fork }
      TestServer.eventually('the look-up has begun') { gate.num_waiting == 1 }
    end

    def test_a_trap_can_fork
      begin_look_up('one.test')
      forked = Thread::Queue.new
      previous = trap(:USR1) { forked << @forker._fork }
      assert_empty with_steps(method(:answer_all)) { Process.kill(:USR1, Process.pid) && forked.pop }
    ensure
      trap(:USR1, previous)
    end

    def test_an_interrupt_ends_the_wait_for_a_look_up_that_never_ends
      begin_look_up('one.test')
      forking = Thread.new { assert_raises(Interrupt) { @forker._fork } }
      TestServer.eventually('the fork waits') { forking.stop? }
      forking.raise(Interrupt)
      assert_kind_of(Interrupt, with_timeout { forking.value })
    end
  end
end
