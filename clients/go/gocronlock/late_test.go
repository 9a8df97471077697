package gocronlock

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

// paused stands for a process that is paused between a tick and its question.
type paused struct {
	pause   time.Duration
	locker  *Locker
	elector *Elector
	answers chan error
}

func (p paused) Lock(ctx context.Context, name string) (gocron.Lock, error) {
	time.Sleep(p.pause)
	lock, err := p.locker.Lock(ctx, name)
	p.answers <- err
	return lock, err
}

func (p paused) IsLeader(ctx context.Context) error {
	time.Sleep(p.pause)
	err := p.elector.IsLeader(ctx)
	p.answers <- err
	return err
}

func TestALateTickIsSkippedAndLeavesTheKeyFree(t *testing.T) {
	for name, c := range map[string]struct {
		isElector, leads bool
		pause            time.Duration
		want             error
	}{
		"locker, on time":  {},
		"locker, late":     {pause: 3 * time.Second, want: ErrUnavailable},
		"elector, on time": {isElector: true},
		"elector, late":    {isElector: true, pause: 3 * time.Second, want: ErrUnavailable},
		"leader, late":     {isElector: true, leads: true, pause: 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				defer time.Sleep(time.Minute) // The hold must end before the bubble does.
				client, _ := ticketing.FakeClient()
				options := Options{Logger: quiet}
				p := paused{c.pause, NewLocker(client, 4*time.Second, options), NewElectorWithHold(client, "job", 4*time.Second, options), make(chan error, 1)}
				with := gocron.WithDistributedLocker(p)
				if c.isElector {
					with = gocron.WithDistributedElector(p)
				}
				if c.leads {
					expect(t, p.elector.IsLeader(t.Context()), nil)
				}
				scheduler := newScheduler(t, with)
				p.locker.SkipLateTicks(scheduler)
				p.elector.SkipLateTicks(scheduler)
				_, err := scheduler.NewJob(gocron.DurationJob(time.Hour), gocron.NewTask(func() {}), gocron.WithName("job"),
					gocron.WithStartAt(gocron.WithStartDateTime(time.Now().Add(time.Second))))
				expect(t, err, nil)
				expect(t, receive(t, p.answers), c.want)
				if _, err := client.TryAcquire(t.Context(), "job"); errors.Is(err, ticketing.ErrHeld) != (c.want == nil) {
					t.Fatalf("TryAcquire after the tick: got error %v, want held = %t", err, c.want == nil)
				}
			})
		})
	}
}
