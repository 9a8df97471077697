// Package gocronlock makes the instances of a program that uses gocron v2 take turns. A [Locker]
// locks each run of a job, and an [Elector] lets one instance run all jobs.
//
// Both take their lease and key prefix from the client, and always renew the lease. Create the
// client with [ticketing.NewClient] if the program should start without a server. Everything in
// this package is safe for concurrent use.
package gocronlock

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

// ErrUnavailable means that a job was skipped although no other instance may be running it: the
// server is unreachable, has paused its grants or has refused the request, or the tick is late. The
// error wraps the client's error, if there is one. It never matches [ticketing.ErrHeld], which is
// the ordinary reason for skipping a job.
var ErrUnavailable = errors.New("gocronlock: the lock is unavailable")

// Options configures a Locker or an Elector. The zero value is ready to use.
type Options struct {
	// Logger gets a warning for each job that is skipped with ErrUnavailable or by WithTicket, and
	// for a job without a name. The default is slog.Default().
	Logger *slog.Logger
	// OnUnavailable is called with each ErrUnavailable, on the job's goroutine. gocron itself passes
	// a Locker's errors to AfterLockError, but discards an Elector's.
	OnUnavailable func(name string, err error)
}

// Body is the part of a job that needs the fencing token. Its context is cancelled when the ticket
// is lost, with [ticketing.ErrLost] as the cause. It must not release the ticket.
type Body func(ctx context.Context, ticket *ticketing.Ticket) error

// explain returns the error with which gocron skips a job, and reports it unless the key is held or
// the scheduler is stopping.
func (o Options) explain(ctx context.Context, name string, err error) error {
	if err == nil || errors.Is(err, ticketing.ErrHeld) || errors.Is(ctx.Err(), context.Canceled) {
		return err
	}
	err = o.skip(ctx, name, fmt.Errorf("%w: %w", ErrUnavailable, err))
	if o.OnUnavailable != nil {
		o.OnUnavailable(name, err)
	}
	return err
}

// skip logs why a job does not run, because gocron discards the error by default, and returns err.
func (o Options) skip(ctx context.Context, name string, err error) error {
	o.logger().WarnContext(ctx, "a job is skipped", "name", name, "error", err)
	return err
}

func (o Options) logger() *slog.Logger { return cmp.Or(o.Logger, slog.Default()) }

// keyOf shortens a long name, such as gocron's default of a function's full path, so that it leaves
// 48 bytes for the client's key prefix.
func keyOf(name string) string {
	const longest, hashBytes = 80, 16
	if len(name) <= longest {
		return name
	}
	hash := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%s#%x", strings.ToValidUTF8(name[:longest-1-2*hashBytes], ""), hash[:hashBytes])
}

// tryAcquire is like the client's TryAcquire, except that a pause in the server's grants is not
// ErrHeld. The ticket is renewed even if the client's default is a fixed lease.
func tryAcquire(ctx context.Context, client *ticketing.Client, name string) (*ticketing.Ticket, error) {
	for isFirst := true; ; isFirst = false {
		ticket, refusal := client.TryAcquire(ctx, keyOf(name), ticketing.AutoExtend(true))
		if !errors.Is(refusal, ticketing.ErrHeld) {
			return ticket, refusal
		}
		found, err := client.Inspect(ctx, keyOf(name))
		switch {
		case err != nil:
			return nil, err
		case found.PausedFor > 0:
			return nil, fmt.Errorf("the server has restarted, and grants nothing for another %v", found.PausedFor)
		case found.HolderCount > 0 || !isFirst:
			return nil, refusal
		}
		// A pause may have ended between the two requests.
	}
}

// run calls body unless the ticket is lost. A loss replaces a nil result or the context's error.
func run(ctx context.Context, ticket *ticketing.Ticket, body Body) error {
	ctx, cancel := ticket.Context(ctx)
	defer cancel()
	if lost := ticket.Err(); lost != nil {
		return lost
	}
	err := body(ctx, ticket)
	if err == nil || errors.Is(err, context.Canceled) {
		return cmp.Or(ticket.Err(), err)
	}
	return err
}

// discard queues a ticket's release without waiting for the reply.
func discard(ticket *ticketing.Ticket) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = ticket.Release(ctx) // The release goes ahead although the context is done.
}
