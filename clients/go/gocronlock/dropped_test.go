package gocronlock

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

// instance runs gocron as the README does, with a hold of 5 s. Its times count from its creation,
// on the clock of a synctest bubble.
type instance struct {
	t         *testing.T
	client    *ticketing.Client
	lose      func(key string)
	elector   *Elector
	scheduler gocron.Scheduler
	began     time.Time
	pause     atomic.Int64 // How long the next question is delayed.
}

func newInstance(t *testing.T, options ...gocron.SchedulerOption) *instance {
	in := &instance{t: t, began: time.Now()}
	in.client, in.lose = ticketing.FakeClient()
	in.elector = NewElectorWithHold(in.client, "leader", 5*time.Second, Options{Logger: quiet})
	in.scheduler = newScheduler(t, append(options, gocron.WithDistributedElector(in))...)
	in.elector.SkipLateTicks(in.scheduler)
	return in
}

func newScheduler(t *testing.T, options ...gocron.SchedulerOption) gocron.Scheduler {
	scheduler, err := gocron.NewScheduler(options...)
	expect(t, err, nil)
	t.Cleanup(func() { expect(t, scheduler.Shutdown(), nil) })
	scheduler.Start()
	return scheduler
}

// IsLeader takes at least 10 ms, as if it asked a server.
func (in *instance) IsLeader(ctx context.Context) error {
	time.Sleep(10*time.Millisecond + time.Duration(in.pause.Swap(0)))
	return in.elector.IsLeader(ctx)
}

// addJob returns a job, and the count of its runs.
func addJob(t *testing.T, to gocron.Scheduler, first, period, work time.Duration) (gocron.Job, *atomic.Int32) {
	runs := new(atomic.Int32)
	task := gocron.NewTask(func(ctx context.Context) {
		runs.Add(1)
		select {
		case <-time.After(work):
		case <-ctx.Done():
		}
	})
	job, err := to.NewJob(gocron.DurationJob(period), task, gocron.WithStartAt(gocron.WithStartDateTime(time.Now().Add(first))))
	expect(t, err, nil)
	return job, runs
}

func (in *instance) waitUntil(offset time.Duration) { time.Sleep(time.Until(in.began.Add(offset))) }

// followUntil lets another instance lead.
func (in *instance) followUntil(offset time.Duration) {
	ticket, err := in.client.Acquire(in.t.Context(), "leader")
	expect(in.t, err, nil)
	in.waitUntil(offset)
	expect(in.t, ticket.Release(in.t.Context()), nil)
}

func expectRuns(t *testing.T, runs *atomic.Int32, want int32) {
	t.Helper()
	if got := runs.Load(); got != want {
		t.Errorf("%d of %d ticks ran", got, want)
	}
}

var (
	oneAtATime = gocron.WithLimitConcurrentJobs(1, gocron.LimitModeReschedule)
	singletons = gocron.WithGlobalJobOptions(gocron.WithSingletonMode(gocron.LimitModeReschedule))
)

func TestAFollowerLeadsAfterTheLimitHasDroppedATick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := newInstance(t, oneAtATime)
		_, runs := addJob(t, in.scheduler, 10*time.Second, 10*time.Second, 0)
		addJob(t, in.scheduler, 10*time.Second+time.Millisecond, time.Hour, 0)
		in.followUntil(15 * time.Second)
		in.waitUntil(95 * time.Second)
		expectRuns(t, runs, 8)
	})
}

func TestRunNowLeadsAfterTheLimitHasDroppedATick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := newInstance(t, oneAtATime)
		job, runs := addJob(t, in.scheduler, 10*time.Second, 10*time.Second, 0)
		addJob(t, in.scheduler, 10*time.Second+time.Millisecond, time.Hour, 0)
		in.followUntil(25 * time.Second)
		expect(t, job.RunNow(), nil)
		in.waitUntil(26 * time.Second)
		expectRuns(t, runs, 1)
	})
}

func TestALeaderLeadsAgainAfterASingletonHasDroppedTicks(t *testing.T) {
	for name, slow := range map[string]struct{ period, work time.Duration }{
		"the run has ended": {100 * time.Second, 105 * time.Second},
		"the run goes on":   {10 * time.Second, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				in := newInstance(t, singletons)
				addJob(t, in.scheduler, 5*time.Second, slow.period, slow.work)
				_, runs := addJob(t, in.scheduler, 10*time.Second, 10*time.Second, 0)
				in.waitUntil(112 * time.Second)
				runs.Store(0)
				in.lose("leader")
				in.waitUntil(192 * time.Second)
				expectRuns(t, runs, 8)
			})
		})
	}
}

func TestALateTickIsNotTakenForADroppedOne(t *testing.T) {
	for name, others := range map[string][]time.Duration{
		"another job asked just after the tick":     {10100 * time.Millisecond},
		"other jobs ask together with the late one": {15900 * time.Millisecond, 16005 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				in := newInstance(t, singletons)
				_, runs := addJob(t, in.scheduler, 10*time.Second, time.Hour, 0)
				for _, first := range others {
					addJob(t, in.scheduler, first, time.Hour, 0)
				}
				in.pause.Store(int64(6 * time.Second))
				in.followUntil(15 * time.Second)
				in.waitUntil(20 * time.Second)
				expectRuns(t, runs, 0)
			})
		})
	}
}

// Go's timers stand still while the machine is suspended, so a later tick starts that much too late.
func TestATickThatASuspendHasDelayedIsNotTakenForADroppedOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const suspended = 20 * time.Second
		in := newInstance(t, singletons)
		in.elector.ticks.beganOnWall = in.began.Add(-suspended)
		in.pause.Store(int64(suspended))
		_, delayedRuns := addJob(t, in.scheduler, 10*time.Second, time.Hour, 0)
		_, runs := addJob(t, in.scheduler, 12*time.Second, 10*time.Second, 0)
		in.followUntil(15 * time.Second)
		in.waitUntil(45 * time.Second)
		expectRuns(t, delayedRuns, 0)
		expectRuns(t, runs, 2)
	})
}

func TestALockerRunsATickAfterManyDroppedOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, _ := ticketing.FakeClient()
		locker := NewLocker(client, 5*time.Second, Options{Logger: quiet})
		scheduler := newScheduler(t, singletons, gocron.WithDistributedLocker(locker))
		locker.SkipLateTicks(scheduler)
		_, runs := addJob(t, scheduler, 10*time.Second, 10*time.Second, 305*time.Second)
		time.Sleep(329 * time.Second)
		expectRuns(t, runs, 2)
	})
}
