# frozen_string_literal: true

module Ticketing
  # A deadline that is never reached.
  NEVER = Float::INFINITY

  # A mixin for objects that {Deadlines} can schedule. `due_ns` is nil while the object is not
  # scheduled.
  module Alarm
    include Opaque # `due_page` leads to the other alarms, and so to the link's secret.

    attr_accessor :due_ns, :due_page
    # How late the alarm last went off, and how often the client was late for this timeout, if ever.
    attr_accessor :late_ns, :stalls
  end

  # Keeps all deadlines in order, so that a single timer is enough. They are split into short sorted
  # arrays (pages), so a change moves only a few of them. In Ruby, this is faster than a heap.
  class Deadlines
    PAGE_MAX = 128
    OVERDUE_NS = 100_000_000
    GRACE_NS_MAX = 1_000_000_000
    # A client that is always late must still leave a dead server.
    STALLS_MAX = 4
    private_constant :PAGE_MAX, :OVERDUE_NS, :GRACE_NS_MAX, :STALLS_MAX

    def initialize
      @pages = [[]] # A page is empty only if it is the only one.
    end

    # Schedules an alarm, replacing any previous deadline.
    def set(alarm, due_ns)
      clear(alarm) if alarm.due_ns
      return if due_ns == NEVER

      alarm.due_ns = due_ns
      page = @pages[-1]
      if page.empty? || page[-1].due_ns <= due_ns
        page << alarm
      else
        page = @pages.bsearch { |other| other.last.due_ns > due_ns } if @pages.size > 1
        page.insert(page.bsearch_index { |other| other.due_ns > due_ns }, alarm)
      end
      alarm.due_page = page
      split(page) if page.size > PAGE_MAX
    end

    def clear(alarm)
      return unless (page = alarm.due_page)

      page[-1] == alarm ? page.pop : page.delete_at(page.index(alarm))
      alarm.due_ns = alarm.due_page = nil
      @pages.reject!(&:empty?) if page.empty? && @pages.size > 1
    end

    def next_ns
      @pages[0][0]&.due_ns || NEVER
    end

    # Removes and returns the earliest expired alarm. Returns nil if no alarm has expired.
    def pop_due(now_ns)
      return if next_ns > now_ns

      alarm = @pages.first.first
      alarm.late_ns = now_ns - alarm.due_ns
      clear(alarm)
      alarm
    end

    # Counts a stall if a scheduled alarm is so late that the client can't have been running.
    def note_stall(alarm, now_ns)
      alarm.stalls = alarm.stalls.to_i + 1 if alarm.due_ns && now_ns - alarm.due_ns > OVERDUE_NS
    end

    # Postpones a timeout that went off late, and returns whether it did. Reading the socket first is
    # not enough, because the server may be waiting for the client's next step.
    def allow_for_stall(alarm, now_ns)
      return false if alarm.late_ns <= OVERDUE_NS || alarm.stalls.to_i >= STALLS_MAX

      alarm.stalls = alarm.stalls.to_i + 1
      set(alarm, now_ns + [alarm.late_ns, GRACE_NS_MAX].min)
      true
    end

    private

    def split(page)
      later = page.pop(PAGE_MAX / 2)
      later.each { |alarm| alarm.due_page = later }
      @pages.insert(@pages.index { |other| other.equal?(page) } + 1, later)
    end
  end
end
