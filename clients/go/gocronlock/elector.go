package gocronlock

import (
	"context"
	"fmt"
	"sync"

	"github.com/go-co-op/gocron/v2"
	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

// Elector lets only the instance that holds a key run jobs. Pass it to
// gocron.WithDistributedElector. An instance tries to acquire the key whenever a job is due, and
// then leads until it loses the ticket or calls Close.
type Elector struct {
	client  *ticketing.Client
	name    string
	options Options

	open     context.Context // Close cancels it.
	stop     context.CancelFunc
	users    sync.WaitGroup // Attempts and bodies, which Close waits for.
	mu       sync.Mutex
	ticket   *ticketing.Ticket
	campaign *attempt // nil unless an attempt is under way.
}

// attempt is one try for the key. Jobs that are due together share it, so that none of them finds
// the key held by its own instance.
type attempt struct {
	done chan struct{}
	err  error
}

var _ gocron.Elector = (*Elector)(nil)

var errClosed = fmt.Errorf("gocronlock: the Elector is closed: %w", ticketing.ErrClosed)

// NewElector returns an Elector for the instances that use this name. The name becomes a key as a
// job's name does for a [Locker].
func NewElector(client *ticketing.Client, name string, options Options) *Elector {
	open, stop := context.WithCancel(context.Background())
	return &Elector{client: client, name: name, options: options, open: open, stop: stop}
}

// IsLeader returns nil if this instance holds the key or can acquire it. Otherwise it fails with
// [ticketing.ErrHeld], or with [ErrUnavailable] if, for example, the client's reply timeout passes.
func (e *Elector) IsLeader(ctx context.Context) error {
	current, err := e.join()
	if current != nil {
		select {
		case <-current.done:
			err = current.err
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	return e.options.explain(ctx, e.name, err)
}

// join returns the attempt to wait for, or nil if this instance leads or is closed.
func (e *Elector) join() (*attempt, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.open.Err() != nil {
		return nil, errClosed
	}
	if e.ticket != nil && e.ticket.Remaining() > 0 {
		return nil, nil
	}
	if e.campaign == nil {
		if e.ticket != nil {
			discard(e.ticket) // The server may still count it as held.
		}
		e.campaign = &attempt{done: make(chan struct{})}
		e.users.Add(1)
		go e.try(e.campaign)
	}
	return e.campaign, nil
}

func (e *Elector) try(current *attempt) {
	defer e.users.Done()
	ticket, err := tryAcquire(e.open, e.client, e.name)
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.open.Err() != nil {
		err = errClosed
	}
	e.ticket, e.campaign, current.err = ticket, nil, err
	close(current.done)
}

// WithTicket calls body with the leader's ticket. Call it from a job. It returns body's error,
// [ticketing.ErrLost] if the ticket was lost, or [ticketing.ErrNotHeld] without calling body if
// this instance does not lead.
func (e *Elector) WithTicket(ctx context.Context, body Body) error {
	e.mu.Lock()
	ticket := e.ticket
	if ticket == nil || e.open.Err() != nil {
		e.mu.Unlock()
		return fmt.Errorf("%w: this instance does not lead %q", ticketing.ErrNotHeld, e.name)
	}
	e.users.Add(1)
	e.mu.Unlock()
	defer e.users.Done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(e.open, cancel)()
	return run(ctx, ticket, body)
}

// Close gives up the leadership for good; call it after the scheduler's Shutdown. It cancels the
// contexts of bodies that are still running, and releases the key once they have returned. ctx
// limits only how long Close waits for that. The client stays open.
func (e *Elector) Close(ctx context.Context) error {
	e.mu.Lock()
	e.stop()
	e.mu.Unlock()
	released := make(chan error, 1)
	go func() {
		e.users.Wait() // After this, nothing writes e.ticket.
		if e.ticket == nil {
			released <- nil
			return
		}
		released <- e.ticket.Release(context.Background())
	}()
	select {
	case err := <-released:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
