# frozen_string_literal: true

require 'set'

# Interrupts the calling thread at one step of the client's code, and at another step on each run.
#
# A step is a line, or the return from a method or a block. It is known by its place and by how often
# the run has been there, so a run that waits longer than the one before it skips nothing.
class Interrupter
  # Like Ctrl-C, or the exception of a trap, it ignores `Thread.handle_interrupt`.
  class Signalled < SignalException
    def initialize
      super('INT')
    end
  end

  # The files whose code runs on the caller's thread and has effects beyond it.
  FILES = %r{/lib/ticketing(/(call|client|driver|exit_waits|log|relay|threads|ticket|unwinding))?\.rb\z}
  SIGNAL = ->(_step) { raise Signalled }
  KILL = ->(_step) { Thread.new(Thread.current, &:kill).join }

  # The step at which the last run was interrupted, or nil.
  attr_reader :step
  # The steps that have had their interrupt.
  attr_reader :tried

  def initialize(interrupt = SIGNAL)
    @interrupt = interrupt
    @tried = Set.new
  end

  # Runs the block, and interrupts it at the first step that has not been tried.
  def run(&block)
    @step = nil
    visits = Hash.new(0)
    trace = TracePoint.new(:line, :return, :b_return, :c_return) do |point|
      next if @step || !FILES.match?(point.path)
      next if point.method_id == :backtrace # `raise` calls it, and a second exception there is fatal.
      next if point.event == :line && visits.empty? # Ruby looks for no interrupt on its way into a method.

      place = "#{File.basename(point.path)}:#{point.lineno} (#{point.event} #{point.method_id})"
      step = "#{place}, visit #{visits[place] += 1}"
      @interrupt.call(@step = step) if @tried.add?(step)
    end
    GC.disable # A finalizer would swallow the interrupt.
    trace.enable(target_thread: Thread.current, &block)
  ensure
    GC.enable
  end
end
