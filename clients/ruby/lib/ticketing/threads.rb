# frozen_string_literal: true

module Ticketing
  # Starts the client's helper threads, and knows when Ruby can't start any.
  module Threads
    # How soon a waiting thread looks for itself whether its wait is over. In a finalizer, Ruby 3.1 loses
    # a wake-up that comes just as the thread goes to sleep, so no wait may be without a timeout.
    RECHECK_S = 0.01

    module_function

    # Whether replies depend on a thread. The program's finalizers can run on such a thread.
    def io_thread?(thread = Thread.current)
      thread.thread_variable?(:ticketing_io_thread)
    end

    def mark_io_thread
      Thread.current.thread_variable_set(:ticketing_io_thread, true)
    end

    # Runs the block on a new thread that can be killed, whatever interrupts the caller has masked.
    # With `interrupts: :never`, the block decides when. Returns nil if the program is exiting or has too
    # many threads.
    def start(name, interrupts: :immediate, &block)
      thread = Thread.new { Thread.handle_interrupt(Object => interrupts, &block) }
      thread.name = "ticketing-#{name}"
      thread
    rescue ThreadError
      nil
    end

    # Runs the block under a mutex. A signal trap can't lock a mutex, and may have interrupted the
    # code that holds it, so another thread does the locking.
    def synchronize(mutex, &block)
      thread = start('lock') do
        Thread.current.report_on_exception = false
        mutex.synchronize(&block)
      end
      thread ? join(thread).value : mutex.synchronize(&block)
    end

    # Like `Thread#join`, but safe in a finalizer.
    def join(thread)
      nil until thread.join(RECHECK_S)
      thread
    end

    # Whether the main thread has ended, after which Ruby kills all others and waits for them.
    def exiting?
      !Thread.main.alive?
    end
  end
end
