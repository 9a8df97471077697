package gocronlock

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/go-co-op/gocron/v2"
	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

// Elector lets only the instance that holds a key run jobs. Pass it to
// gocron.WithDistributedElector. An instance tries to acquire the key whenever a job is due, and
// then leads until it loses the ticket or calls Close.
type Elector struct {
	client      *ticketing.Client
	name        string
	holdAtLeast time.Duration
	options     Options
	ticks       ticks

	open      context.Context // Close cancels it.
	stop      context.CancelFunc
	users     users   // Calls of IsLeader, attempts and bodies, which Close waits for.
	release   attempt // The release after Close.
	mu        sync.Mutex
	ticket    *ticketing.Ticket
	keepUntil time.Time // The end of the latest job's minimum hold.
	campaign  *attempt  // nil unless an attempt is under way.
}

// attempt is a request whose result several callers wait for. Jobs that are due together share one
// try for the key, so that none of them finds the key held by its own instance.
type attempt struct {
	done   chan struct{}
	ticket *ticketing.Ticket
	err    error
}

func (a *attempt) wait(ctx context.Context) error {
	select {
	case <-a.done:
		return a.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

var _ gocron.Elector = (*Elector)(nil)

var errClosed = fmt.Errorf("gocronlock: the Elector is closed: %w", ticketing.ErrClosed)

// NewElector returns an Elector without a minimum hold. After a change of leader, an instance whose
// clock is behind may repeat the last job. [NewElectorWithHold] prevents that.
func NewElector(client *ticketing.Client, name string, options Options) *Elector {
	return NewElectorWithHold(client, name, 0, options)
}

// NewElectorWithHold returns an Elector for the instances that use this name. The name becomes a key
// as a job's name does for a [Locker]. The leader keeps the key for holdAtLeast after the start of
// each job, even if the program ends sooner. Choose holdAtLeast as for [NewLocker].
func NewElectorWithHold(client *ticketing.Client, name string, holdAtLeast time.Duration, options Options) *Elector {
	open, stop := context.WithCancel(context.Background())
	now := time.Now()
	return &Elector{
		client: client, name: name, holdAtLeast: holdAtLeast, options: options,
		ticks: ticks{began: now, beganOnWall: now.Round(0)},
		open:  open, stop: stop, release: attempt{done: make(chan struct{})},
	}
}

// IsLeader returns nil if this instance holds the key or can acquire it. It fails like [Locker.Lock].
func (e *Elector) IsLeader(ctx context.Context) error {
	e.mu.Lock()
	due, leads := time.Now(), e.leads()
	e.mu.Unlock()
	limit := timeLimit(e.holdAtLeast)
	if !leads {
		due = e.ticks.ofAnyJob(limit)
	}
	defer e.ticks.answered(limit)
	return e.options.explain(ctx, e.name, promptly(ctx, e.holdAtLeast, due, e.lead))
}

// leads reports whether the leader's ticket is held. The caller must hold mu.
func (e *Elector) leads() bool { return e.ticket != nil && e.ticket.Remaining() > 0 }

// lead acquires the key if necessary, and begins a minimum hold.
func (e *Elector) lead(ctx context.Context) error {
	if !e.users.enter() {
		return errClosed
	}
	defer e.users.leave()
	ticket, current := e.join()
	if current != nil {
		if err := current.wait(ctx); err != nil {
			return err
		}
		ticket = current.ticket
	}
	e.mu.Lock()
	e.keepUntil = time.Now().Add(e.holdAtLeast)
	e.mu.Unlock()
	return cover(ctx, ticket, e.holdAtLeast)
}

// join returns the leader's ticket, or else the attempt to wait for. The caller must be a user.
func (e *Elector) join() (*ticketing.Ticket, *attempt) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.leads() {
		return e.ticket, nil
	}
	if e.campaign == nil {
		if e.ticket != nil {
			discard(e.ticket) // The server may still count it as held.
		}
		e.campaign = &attempt{done: make(chan struct{})}
		e.users.add()
		go e.try(e.campaign)
	}
	return nil, e.campaign
}

func (e *Elector) try(current *attempt) {
	defer e.users.leave()
	ticket, err := tryAcquire(e.open, e.client, e.name)
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.open.Err() != nil {
		err = errClosed
	}
	e.ticket, e.campaign = ticket, nil
	current.ticket, current.err = ticket, err
	close(current.done)
}

// WithTicket calls body with the leader's ticket. Call it from a job. It returns body's error,
// [ticketing.ErrLost] if the ticket was lost, or [ticketing.ErrNotHeld] without calling body if
// this instance does not lead.
func (e *Elector) WithTicket(ctx context.Context, body Body) error {
	e.mu.Lock()
	ticket := e.ticket
	e.mu.Unlock()
	if ticket == nil || !e.users.enter() {
		return e.options.skip(ctx, e.name, fmt.Errorf("%w: this instance does not lead %q", ticketing.ErrNotHeld, e.name))
	}
	defer e.users.leave()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(e.open, cancel)()
	return run(ctx, ticket, body)
}

// Close gives up the leadership for good; call it after the scheduler's Shutdown. It cancels the
// contexts of bodies that are still running, and releases the key once they have returned and the
// minimum hold is over. ctx limits only how long Close waits for that. The client stays open; close
// it afterwards, or the key stays locked until its lease ends.
func (e *Elector) Close(ctx context.Context) error {
	e.users.close(e.resign)
	e.stop()
	return e.release.wait(ctx)
}

// resign starts the release. No user is left, so nothing writes the Elector's fields any more.
func (e *Elector) resign() {
	if e.ticket == nil {
		close(e.release.done)
		return
	}
	reference, isKept := handOver(e.ticket, e.keepUntil)
	go func() {
		defer close(e.release.done)
		if isKept {
			releaseAt(e.client, reference, e.keepUntil)
		} else {
			e.release.err = e.ticket.Release(context.Background())
		}
	}()
}
