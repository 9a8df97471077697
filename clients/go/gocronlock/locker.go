package gocronlock

import (
	"context"
	"fmt"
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
	running     sync.Map // Maps a job's name to its *lock until Unlock, even if the ticket is lost.
}

var _ gocron.Locker = (*Locker)(nil)

// NewLocker returns a Locker that keeps each key for holdAtLeast, even if the job or the program
// ends sooner. Otherwise an instance whose clock is behind would repeat a short job. Choose more
// than the difference between your clocks, and less than the jobs' interval.
func NewLocker(client *ticketing.Client, holdAtLeast time.Duration, options Options) *Locker {
	return &Locker{client: client, holdAtLeast: holdAtLeast, options: options}
}

// Lock acquires a job's key without waiting for another holder. It fails with [ticketing.ErrHeld],
// or with [ErrUnavailable] if, for example, the client's reply timeout passes.
func (l *Locker) Lock(ctx context.Context, name string) (gocron.Lock, error) {
	ticket, err := tryAcquire(ctx, l.client, name)
	if err != nil {
		return nil, l.options.explain(ctx, name, err)
	}
	held := &lock{locker: l, name: name, ticket: ticket, keepUntil: time.Now().Add(l.holdAtLeast)}
	if ticket.Remaining() < l.holdAtLeast {
		if err := ticket.Extend(ctx, l.holdAtLeast); err != nil {
			discard(ticket)
			return nil, l.options.explain(ctx, name, err)
		}
	}
	if _, isRunning := l.running.LoadOrStore(name, held); isRunning {
		discard(ticket)
		return nil, fmt.Errorf("%w: a run of %q has lost its lock, but has not ended", ticketing.ErrHeld, name)
	}
	return held, nil
}

// WithTicket calls body with the ticket of a running job. Call it from the job, with the job's name.
// It returns body's error, [ticketing.ErrLost] if the ticket was lost, or [ticketing.ErrNotHeld]
// without calling body if this Locker has not locked such a job.
func (l *Locker) WithTicket(ctx context.Context, name string, body Body) error {
	held, isRunning := l.running.Load(name)
	if !isRunning {
		return fmt.Errorf("%w: this Locker has locked no job named %q (see gocron.WithName)", ticketing.ErrNotHeld, name)
	}
	return run(ctx, held.(*lock).ticket, body)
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
	k.locker.running.CompareAndDelete(k.name, k)
	if left := time.Until(k.keepUntil); left > 0 {
		// Closing the client does not release a ticket that is handed over.
		if reference, err := k.ticket.HandOver(); err == nil {
			time.AfterFunc(left, func() { k.locker.release(reference) })
			return nil
		}
	}
	return k.ticket.Release(ctx)
}

// release ends a ticket that was handed over. If that fails, the ticket ends with its lease.
func (l *Locker) release(reference string) {
	if ticket, err := l.client.Adopt(context.Background(), reference, ticketing.Lease(time.Millisecond)); err == nil {
		discard(ticket)
	}
}
