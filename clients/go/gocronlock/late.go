package gocronlock

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-co-op/gocron/v2"
)

// ticksSearchedMax is how many of a job's ticks are searched for the latest one that is due.
const ticksSearchedMax = 1 << 16

// ticks finds out when jobs were due. gocron starts a job however late it is, and doesn't tell a
// locker or an elector the time of the tick.
//
// gocron lists a job's tick until a run of that job has had its answer from the locker or elector.
// A tick that it drops under LimitModeReschedule therefore stays listed until the job's next run.
type ticks struct {
	scheduler atomic.Pointer[gocron.Scheduler] // nil until SkipLateTicks.

	began       time.Time // When the Elector was created, with a reading of the timers' clock.
	beganOnWall time.Time // The same time, without that reading.

	mu      sync.Mutex
	answers []time.Time // The times of the Elector's recent answers, oldest first.
	settled time.Time   // The time of its latest answer before those.
}

// dueJob is a job with listed ticks in the past. Its next run stands for the latest one, for which
// the other instances compete too.
type dueJob struct {
	job              gocron.Job
	earliest, latest time.Time
}

func (t *ticks) dueJobs(now time.Time, matches func(gocron.Job) bool) (due []dueJob) {
	scheduler := t.scheduler.Load()
	if scheduler == nil {
		return nil
	}
	for _, job := range (*scheduler).Jobs() {
		if !matches(job) {
			continue
		}
		if past := pastTicks(job, now); len(past) > 0 {
			due = append(due, dueJob{job, past[0], past[len(past)-1]})
		}
	}
	return due
}

func pastTicks(job gocron.Job, now time.Time) []time.Time {
	for count := 16; ; count *= 16 {
		runs, _ := job.NextRuns(count) // It fails only if the job is gone or the scheduler is stuck.
		past := slices.DeleteFunc(runs, func(run time.Time) bool { return run.IsZero() || run.After(now) })
		if len(past) < count || count >= ticksSearchedMax {
			return past
		}
	}
}

// earliestDue returns the earliest time at which one of the jobs was due to start. If there is none,
// as after RunNow, it returns now.
func earliestDue(due []dueJob, now time.Time) time.Time {
	earliest := now
	for _, d := range due {
		if d.latest.Before(earliest) {
			earliest = d.latest
		}
	}
	return earliest
}

// ofJob returns when the job with this name was due.
func (t *ticks) ofJob(name string) time.Time {
	now := time.Now()
	return earliestDue(t.dueJobs(now, func(job gocron.Job) bool { return job.Name() == name }), now)
}

// ofAnyJob returns when the job that asks an Elector may have been due, at the earliest. gocron
// doesn't say which job that is. A tick is late once it is older than limit.
//
// A run asks as soon as its timer fires. So if the Elector gave an answer after that time, and the
// tick is still listed a while later, gocron has dropped it.
func (t *ticks) ofAnyJob(limit time.Duration) time.Time {
	now := time.Now()
	due := t.dueJobs(now, func(gocron.Job) bool { return true })
	droppedUntil := t.settle(now, limit).Add(-t.timerLag(now))
	if !slices.ContainsFunc(due, func(d dueJob) bool { return now.Sub(d.latest) <= limit }) {
		// No job is on time, so the process may have been paused between that answer and this run's
		// question. Only a tick that was late even then counts as dropped.
		droppedUntil = droppedUntil.Add(-limit)
	}
	return earliestDue(slices.DeleteFunc(due, func(d dueJob) bool { return d.isDropped(droppedUntil) }), now)
}

// timerLag returns how long after its tick a timer may fire. Timers fall behind the wall clock if the
// machine is suspended, or if that clock is set forward.
func (t *ticks) timerLag(now time.Time) time.Duration {
	return max(now.Sub(t.beganOnWall)-now.Sub(t.began), 0)
}

// isDropped reports whether gocron has dropped the job's latest tick, given that it has dropped all
// listed ticks up to a time. If a run has cost its job one tick, it costs the later ones too.
func (d dueJob) isDropped(until time.Time) bool {
	if d.earliest.After(until) {
		return false
	}
	if !d.latest.After(until) {
		return true
	}
	isRunning, _ := d.job.IsRunning() // It fails as NextRuns does.
	return isRunning
}

// answered records that the Elector has given an answer.
func (t *ticks) answered(limit time.Duration) {
	t.settle(time.Now(), limit)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.answers = append(t.answers, time.Now())
}

// settle returns the time of the latest answer that is older than half the limit. The runs that were
// due at that time have asked since.
func (t *ticks) settle(now time.Time, limit time.Duration) time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.answers) > 0 && now.Sub(t.answers[0]) > limit/2 {
		t.settled, t.answers = t.answers[0], t.answers[1:]
	}
	return t.settled
}

// SkipLateTicks makes the Locker count its time limit from a job's tick, and not from the call of
// Lock. Otherwise an instance that was paused for longer than the minimum hold repeats a tick that
// another instance has run. Pass the scheduler that uses this Locker, before you start it. The call
// has no effect without a minimum hold.
func (l *Locker) SkipLateTicks(scheduler gocron.Scheduler) { l.ticks.scheduler.Store(&scheduler) }

// SkipLateTicks is like [Locker.SkipLateTicks]. An instance doesn't become the leader while one of
// its jobs is late. An instance that has been the leader all along still runs its late jobs. A tick
// that gocron has dropped under LimitModeReschedule doesn't count as late.
func (e *Elector) SkipLateTicks(scheduler gocron.Scheduler) { e.ticks.scheduler.Store(&scheduler) }
