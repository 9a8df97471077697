package gocronlock

import (
	"sync/atomic"
	"time"

	"github.com/go-co-op/gocron/v2"
)

// ticksAhead is how many of a job's ticks are searched for the latest one that is due.
const ticksAhead = 16

// ticks finds out when jobs were due. gocron starts a job however late it is, and doesn't tell a
// locker or an elector the time of the tick.
type ticks struct {
	scheduler atomic.Pointer[gocron.Scheduler] // nil until SkipLateTicks.
}

// dueAt returns the earliest time at which one of the matching jobs was due to start. If none is
// due, as after RunNow, it returns the current time.
func (t *ticks) dueAt(matches func(gocron.Job) bool) time.Time {
	now := time.Now()
	earliest, scheduler := now, t.scheduler.Load()
	if scheduler == nil {
		return now
	}
	for _, job := range (*scheduler).Jobs() {
		if !matches(job) {
			continue
		}
		// A tick stays in this list until its run has the lock. After a long pause, the run stands
		// for the latest tick, for which the other instances compete too.
		runs, _ := job.NextRuns(ticksAhead) // It fails only if the job is gone or the scheduler is stuck.
		latest := now
		for _, run := range runs {
			if !run.IsZero() && !run.After(now) {
				latest = run
			}
		}
		if latest.Before(earliest) {
			earliest = latest
		}
	}
	return earliest
}

// SkipLateTicks makes the Locker count its time limit from a job's tick, and not from the call of
// Lock. Otherwise an instance that was paused for longer than the minimum hold repeats a tick that
// another instance has run. Pass the scheduler that uses this Locker, before you start it. The call
// has no effect without a minimum hold.
func (l *Locker) SkipLateTicks(scheduler gocron.Scheduler) { l.ticks.scheduler.Store(&scheduler) }

// SkipLateTicks is like [Locker.SkipLateTicks]. An instance doesn't become the leader while one of
// its jobs is late. An instance that has been the leader all along still runs its late jobs.
func (e *Elector) SkipLateTicks(scheduler gocron.Scheduler) { e.ticks.scheduler.Store(&scheduler) }
