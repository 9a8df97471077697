package gocronlock

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/go-co-op/gocron/v2"
	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

// Locker locks each run of a job. Pass it to gocron.WithDistributedLocker or
// gocron.WithDistributedJobLocker. The key is the job's name; a name of more than 80 bytes is cut
// and ends in a hash.
type Locker struct {
	client      *ticketing.Client
	holdAtLeast time.Duration
	options     Options
	ticks       ticks
	running     sync.Map      // Maps a job's name to its *lock until Unlock, even if the ticket is lost.
	unnamed     sync.Map      // The default names that have been warned about.
	users       users         // Calls of Lock, running jobs and holds.
	closed      chan struct{} // Closed when the last user has left after Close.
}

var _ gocron.Locker = (*Locker)(nil)

// NewLocker returns a Locker that keeps each key for holdAtLeast from its grant, even if the job or
// the program ends sooner. Otherwise an instance whose clock is behind would repeat a short job.
// Choose at least 2 seconds and more than twice the difference between your clocks, but no more
// than half of the jobs' interval.
func NewLocker(client *ticketing.Client, holdAtLeast time.Duration, options Options) *Locker {
	return &Locker{client: client, holdAtLeast: holdAtLeast, options: options, closed: make(chan struct{})}
}

// Lock acquires a job's key without waiting for another holder. It fails with [ticketing.ErrHeld],
// or with [ErrUnavailable] if, for example, no answer arrives in time. The limit is half of the
// minimum hold, but at least a second. The client's reply timeout applies too, and is the only
// limit if the hold is 0.
func (l *Locker) Lock(ctx context.Context, name string) (gocron.Lock, error) {
	if !l.users.enter() {
		return nil, l.options.explain(ctx, name, fmt.Errorf("gocronlock: the Locker is closed: %w", ticketing.ErrClosed))
	}
	l.warnIfUnnamed(ctx, name)
	held := &lock{locker: l, name: name}
	err := promptly(ctx, l.holdAtLeast, l.ticks.ofJob(name), func(ctx context.Context) (err error) {
		if held.ticket, err = tryAcquire(ctx, l.client, name); err != nil {
			return err
		}
		held.keepUntil = time.Now().Add(l.holdAtLeast)
		return cover(ctx, held.ticket, l.holdAtLeast)
	})
	if err == nil {
		if _, isRunning := l.running.LoadOrStore(name, held); !isRunning {
			return held, nil
		}
		err = fmt.Errorf("%w: a run of %q has lost its lock, but has not ended", ticketing.ErrHeld, name)
	}
	if held.ticket != nil {
		discard(held.ticket)
	}
	l.users.leave()
	return nil, l.options.explain(ctx, name, err)
}

// warnIfUnnamed warns once about gocron's default name for a function in package main, such as
// main.main.func1, because unrelated programs have the same one.
func (l *Locker) warnIfUnnamed(ctx context.Context, name string) {
	if !strings.HasPrefix(name, "main.") {
		return
	}
	if _, hasWarned := l.unnamed.LoadOrStore(name, true); !hasWarned {
		l.options.logger().WarnContext(ctx, "a job's key is the name of its function, which other programs may use too;"+
			" name the job with gocron.WithName", "name", name)
	}
}

// WithTicket calls body with the ticket of a running job. Call it from the job, with the job's name.
// It returns body's error, [ticketing.ErrLost] if the ticket was lost, or [ticketing.ErrNotHeld]
// without calling body if this Locker has not locked such a job.
func (l *Locker) WithTicket(ctx context.Context, name string, body Body) error {
	held, isRunning := l.running.Load(name)
	if !isRunning {
		return l.options.skip(ctx, name,
			fmt.Errorf("%w: this Locker has locked no job named %q (see gocron.WithName)", ticketing.ErrNotHeld, name))
	}
	return run(ctx, held.(*lock).ticket, body)
}

// Close waits until all jobs have ended, their minimum holds are over and their keys are released.
// Call it after the scheduler's Shutdown, and before the client's Close. If ctx ends first, Close
// returns its error; a key that the program doesn't live to release ends with its lease. No job is
// locked after Close. The client stays open.
func (l *Locker) Close(ctx context.Context) error {
	l.users.close(func() { close(l.closed) })
	select {
	case <-l.closed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

type lock struct {
	locker    *Locker
	name      string
	ticket    *ticketing.Ticket
	keepUntil time.Time
}

// Unlock releases the key, at once or when the minimum time is over. It fails with ErrLost if the
// ticket was lost.
func (k *lock) Unlock(ctx context.Context) error {
	if !k.locker.running.CompareAndDelete(k.name, k) {
		return k.ticket.Err() // It is unlocked already.
	}
	if reference, isKept := handOver(k.ticket, k.keepUntil); isKept {
		go func() {
			defer k.locker.users.leave()
			releaseAt(k.locker.client, reference, k.keepUntil)
		}()
		return nil
	}
	defer k.locker.users.leave()
	return k.ticket.Release(ctx)
}
