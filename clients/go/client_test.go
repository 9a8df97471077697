package ticketing

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestAcquireAndRelease(t *testing.T) {
	s, ctx := sharedServer(t), testContext(t)
	c := s.dial(KeyPrefix("app/"))
	ticket, err := c.Acquire(ctx, "k", Lease(30*time.Second))
	must(t, err)
	if ticket.Key() != "k" || ticket.Token() == 0 || ticket.Lease() != 30*time.Second {
		t.Fatalf("got key %q, token %d and lease %v, want k, a nonzero token and 30s",
			ticket.Key(), ticket.Token(), ticket.Lease())
	}
	if left := ticket.Remaining(); left <= 0 || left > 30*time.Second || time.Until(ticket.ExpiresAt()) > left {
		t.Fatalf("got %v remaining and expiry at %v, want up to 30s and an expiry that matches", left, ticket.ExpiresAt())
	}
	_, err = s.dial().TryAcquire(ctx, "app/k")
	expect(t, err, ErrHeld)
	expect(t, err, ErrTimeout)
	_, err = c.Acquire(ctx, "k", WaitTimeout(time.Millisecond))
	expect(t, err, ErrTimeout)
	if errors.Is(err, ErrHeld) {
		t.Fatal("got ErrHeld after a wait, want only ErrTimeout")
	}
	must(t, ticket.Extend(ctx, time.Hour))
	if left := ticket.Remaining(); left < 50*time.Minute {
		t.Fatalf("Remaining() = %v, want at least 50m", left)
	}
	must(t, ticket.Release(ctx))
	must(t, ticket.Release(ctx))
	if ticket.Remaining() != 0 || ticket.Err() != nil {
		t.Fatalf("after the release, got %v remaining and error %v, want 0 and nil", ticket.Remaining(), ticket.Err())
	}
	expect(t, ticket.Extend(ctx, time.Minute), ErrNotHeld)
	must(t, c.Ping(ctx))
}

func TestASetCanBeHandedOverAndAdopted(t *testing.T) {
	s, ctx := sharedServer(t), testContext(t)
	c, other := s.dial(), s.dial()
	ticket, err := c.AcquireSet(ctx, []string{"s2", "s1", "s2"})
	must(t, err)
	keys := ticket.Keys()
	if !slices.Equal(keys, []string{"s1", "s2"}) {
		t.Fatalf("Keys() = %v, want [s1 s2]", keys)
	}
	_, err = other.TryAcquire(ctx, "s2")
	expect(t, err, ErrHeld)
	reference, err := ticket.HandOver()
	must(t, err)
	adopted, err := other.Adopt(ctx, reference, Lease(20*time.Second))
	must(t, err)
	if adopted.Token() != ticket.Token() {
		t.Fatalf("adopted token = %d, want %d", adopted.Token(), ticket.Token())
	}
	must(t, adopted.Release(ctx))
	_, err = c.Adopt(ctx, reference)
	expect(t, err, ErrNotHeld)
}

func TestInvalidArgumentsAreRejected(t *testing.T) {
	s, ctx := sharedServer(t), testContext(t)
	c := s.dial()
	ticket, err := c.Acquire(ctx, keyOf(t))
	must(t, err)
	_, err = c.Acquire(ctx, "")
	expect(t, err, ErrInvalidArgument)
	for _, option := range []AcquireOption{Lease(0), Lease(-1), WaitTimeout(-1), Lease(1 << 62)} {
		_, err = c.Acquire(ctx, "k", option)
		expect(t, err, ErrInvalidArgument)
	}
	_, err = c.TryAcquire(ctx, "k", nil)
	expect(t, err, ErrInvalidArgument)
	_, err = c.Adopt(ctx, "k")
	expect(t, err, ErrInvalidArgument)
	expect(t, ticket.Extend(ctx, 0), ErrInvalidArgument)
	expect(t, ticket.Extend(ctx, -time.Second), ErrInvalidArgument)
	for _, option := range []Option{
		TLS(nil), Fingerprint([]byte("short")), Label("a\tb"), Secret("a\n"), ReplyTimeout(0), ConnectFor(-1),
		KeyPrefix(strings.Repeat("p", 128)), Lease(0),
	} {
		_, err := Dial(ctx, s.url, option)
		expect(t, err, ErrInvalidArgument)
	}
	_, err = Dial(ctx, s.url, nil)
	expect(t, err, ErrInvalidArgument)
	_, err = c.Acquire(ctx, "k", nil)
	expect(t, err, ErrInvalidArgument)
	_, err = Dial(ctx, "nonsense")
	expect(t, err, ErrInvalidArgument)
	must(t, ticket.Release(ctx))
}

func TestClientDefaultsApplyUnlessOverridden(t *testing.T) {
	s, ctx := sharedServer(t), testContext(t)
	c := s.dial(Lease(20*time.Second), WaitTimeout(time.Millisecond), AutoExtend(false))
	ticket, err := c.Acquire(ctx, keyOf(t))
	must(t, err)
	if ticket.Lease() != 20*time.Second || ticket.held.autoExtend {
		t.Fatalf("got lease %v and autoExtend %t, want 20s and false", ticket.Lease(), ticket.held.autoExtend)
	}
	_, err = c.Acquire(ctx, keyOf(t))
	expect(t, err, ErrTimeout)
	waiting, cancel := context.WithCancel(ctx)
	go func() {
		s.eventually("it waits", func() bool { _, waiters := s.counts(); return waiters == 1 })
		cancel()
	}()
	_, err = c.Acquire(waiting, keyOf(t), WaitForever())
	expect(t, err, context.Canceled)
	must(t, ticket.Release(ctx))
}

func TestADoneContextEndsACallButStillReleases(t *testing.T) {
	s, ctx := sharedServer(t), testContext(t)
	c := s.dial()
	ended, cancel := context.WithCancel(ctx)
	cancel()
	_, err := c.Acquire(ended, keyOf(t))
	expect(t, err, context.Canceled)
	_, err = Dial(ended, s.url)
	expect(t, err, context.Canceled)
	ticket, err := c.Acquire(ctx, keyOf(t))
	must(t, err)
	bounded, cancel := context.WithTimeout(ctx, time.Millisecond)
	defer cancel()
	_, err = c.Acquire(bounded, keyOf(t))
	expect(t, err, context.DeadlineExceeded)
	if err := ticket.Release(ended); err != nil { // The context limits only the wait.
		expect(t, err, context.Canceled)
	}
	s.expectEmpty()
}

// Cancelling Dial while it is connecting does not leak resources.
func TestACancelledDialLeaksNothing(t *testing.T) {
	defer expectNoLeak(t)()
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	_, err := Dial(ctx, "ticketing://127.0.0.1:1", ConnectFor(time.Minute))
	expect(t, err, context.DeadlineExceeded)
}

func TestALossReachesDoneErrAndContexts(t *testing.T) {
	s, ctx := sharedServer(t), testContext(t)
	c, other := s.dial(), s.dial()
	ticket, err := c.Acquire(ctx, keyOf(t))
	must(t, err)
	inner, stop := ticket.Context(ctx)
	defer stop()
	stopped, stopNow := ticket.Context(ctx)
	stopNow()
	expect(t, context.Cause(stopped), context.Canceled)
	reference := formatReference(ticket.Token(), keyOf(t))
	adopted, err := other.Adopt(ctx, reference, Lease(time.Minute))
	must(t, err)
	must(t, adopted.Release(ctx)) // Releases by token; the owner finds out when it next checks.
	expect(t, ticket.Extend(ctx, time.Minute), ErrLost)
	receive(t, ticket.Done())
	receive(t, ticket.Done())
	receive(t, inner.Done())
	expect(t, context.Cause(inner), ErrLost)
	if lost, ok := errors.AsType[*Error](ticket.Err()); !ok || lost.Reason != LostNotHeld {
		t.Fatalf("Err() = %v, want a loss with reason not_held", ticket.Err())
	}
	late, stop := ticket.Context(ctx)
	defer stop()
	expect(t, context.Cause(late), ErrLost)
	expect(t, ticket.Release(ctx), ErrLost)
}

func TestATicketExpiresWhileTheServerIsDown(t *testing.T) {
	s := startServer(t, nil)
	ctx := testContext(t)
	c := s.dial(ReplyTimeout(unit / 10))
	ticket, err := c.Acquire(ctx, "k", Lease(3*unit))
	must(t, err)
	s.end(9)
	receive(t, ticket.Done())
	expect(t, ticket.Err(), ErrLost)
	expect(t, ticket.Release(ctx), ErrLost)
}

var errOwn = errors.New("the body's own error")

func TestWithTicketReleasesAndReportsErrorsAndLosses(t *testing.T) {
	s, ctx := sharedServer(t), testContext(t)
	c, other := s.dial(), s.dial()
	lose := func(ticket *Ticket) {
		adopted, err := other.Adopt(ctx, formatReference(ticket.Token(), ticket.Key()))
		must(t, err)
		must(t, adopted.Release(ctx))
		expect(t, ticket.Extend(ctx, time.Minute), ErrLost)
	}
	run := func(ctx context.Context, body func(context.Context, *Ticket) error) error {
		return c.WithTicket(ctx, keyOf(t), body)
	}
	must(t, run(ctx, func(_ context.Context, ticket *Ticket) error {
		if ticket.Remaining() == 0 {
			t.Error("not held in the body")
		}
		return nil
	}))
	expect(t, run(ctx, func(context.Context, *Ticket) error { return errOwn }), errOwn)
	err := run(ctx, func(inner context.Context, ticket *Ticket) error {
		lose(ticket)
		receive(t, inner.Done())
		return inner.Err()
	})
	expect(t, err, ErrLost)
	expect(t, err, context.Canceled) // The body's error is wrapped.
	expect(t, run(ctx, func(_ context.Context, ticket *Ticket) error { lose(ticket); return nil }), ErrLost)
	err = run(ctx, func(_ context.Context, ticket *Ticket) error { lose(ticket); return errOwn })
	if err != errOwn {
		t.Fatalf("got error %v, want %v", err, errOwn)
	}
	outer, cancel := context.WithCancel(ctx)
	err = run(outer, func(inner context.Context, _ *Ticket) error {
		cancel()
		receive(t, inner.Done())
		return inner.Err()
	})
	expect(t, err, context.Canceled)
	func() {
		defer func() {
			if recover() != "in the body" {
				t.Error("the panic of the body was masked")
			}
		}()
		run(ctx, func(context.Context, *Ticket) error { panic("in the body") })
	}()
	held, err := c.Acquire(ctx, keyOf(t))
	must(t, err)
	expect(t, c.WithTicket(ctx, keyOf(t), nil, WaitTimeout(0)), ErrHeld)
	must(t, held.Release(ctx))
	must(t, c.WithSet(ctx, []string{"a", "b"}, func(_ context.Context, ticket *Ticket) error { return ticket.Release(ctx) }))
	c.Close()
	expect(t, run(ctx, nil), ErrClosed)
}

func TestCloseCancelsTheBody(t *testing.T) {
	s, ctx := sharedServer(t), testContext(t)
	for _, releases := range []bool{true, false} {
		c := s.dial(ReleaseOnClose(releases))
		err := c.WithTicket(ctx, keyOf(t), func(inner context.Context, ticket *Ticket) error {
			c.Close()
			receive(t, inner.Done())
			receive(t, ticket.Done())
			expect(t, context.Cause(inner), ErrLost)
			return inner.Err()
		}, Lease(3*unit))
		expect(t, err, ErrLost)
	}
	s.expectEmpty()
}

func TestCloseFailsPendingAndLaterCalls(t *testing.T) {
	s, ctx := sharedServer(t), testContext(t)
	defer expectNoLeak(t)()
	c := s.dial()
	ticket, err := c.Acquire(ctx, keyOf(t))
	must(t, err)
	waited := make(chan error)
	go func() {
		_, err := c.Acquire(ctx, keyOf(t))
		waited <- err
	}()
	s.eventually("it waits", func() bool { _, waiters := s.counts(); return waiters == 1 })
	must(t, c.Close())
	must(t, c.Close())
	expect(t, receive(t, waited), ErrClosed)
	_, err = c.Acquire(ctx, keyOf(t))
	expect(t, err, ErrClosed)
	_, err = c.Adopt(ctx, "1:k")
	expect(t, err, ErrClosed)
	expect(t, c.Ping(ctx), ErrClosed)
	expect(t, ticket.Release(ctx), ErrLost)
	expect(t, ticket.Extend(ctx, time.Minute), ErrLost)
	s.expectEmpty()
}

func TestAFakeTicketCanBeLostReleasedAndHandedOver(t *testing.T) {
	ctx := testContext(t)
	ticket, lose := FakeTicket(7, "b", "a")
	if ticket.Token() != 7 || ticket.Key() != "a" || ticket.Remaining() < time.Hour {
		t.Fatalf("got token %d, key %q and %v remaining, want 7, a and at least 1h",
			ticket.Token(), ticket.Key(), ticket.Remaining())
	}
	must(t, ticket.Extend(ctx, time.Minute))
	lose()
	receive(t, ticket.Done())
	expect(t, ticket.Release(ctx), ErrLost)
	ticket, _ = FakeTicket(8, "a")
	must(t, ticket.Release(ctx))
	must(t, ticket.Release(ctx))
	expect(t, ticket.Extend(ctx, time.Minute), ErrNotHeld)
	ticket, _ = FakeTicket(9, "a")
	reference, err := ticket.HandOver()
	must(t, err)
	if reference != "9:a" {
		t.Fatalf("HandOver() = %q, want 9:a", reference)
	}
	ticket, lose = FakeTicket(10, "a")
	err = ticket.scope(ctx, func(inner context.Context, _ *Ticket) error {
		lose()
		receive(t, inner.Done())
		return inner.Err()
	})
	expect(t, err, ErrLost)
}
