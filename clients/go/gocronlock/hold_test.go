package gocronlock

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

func inspect(t *testing.T, url, key string) ticketing.Inspection {
	t.Helper()
	client := newClient(t, url)
	defer client.Close()
	found, err := client.Inspect(t.Context(), key)
	expect(t, err, nil)
	return found
}

func done() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

func TestATickDoesNotWaitOutAnOutage(t *testing.T) {
	client := newClient(t, "ticketing+unix://"+socketPath(t), ticketing.ReplyTimeout(time.Hour))
	results := make(chan error, 2)
	options := Options{Logger: quiet, OnUnavailable: func(_ string, err error) { results <- err }}
	go NewLocker(client, time.Second, options).Lock(t.Context(), "job")
	go NewElectorWithHold(client, "app", time.Second, options).IsLeader(t.Context())
	for range 2 {
		err := receive(t, results)
		expect(t, err, ErrUnavailable)
		expect(t, err, ticketing.ErrConnection)
	}
}

func TestTheLeaseOutlastsTheHold(t *testing.T) {
	client, ctx := newClient(t, startServer(t)), t.Context()
	check := func(_ context.Context, ticket *ticketing.Ticket) error {
		if left := ticket.Remaining(); left <= time.Minute {
			t.Errorf("%s: the lease ends in %v, before the release is sent", ticket.Key(), left)
		}
		return nil
	}
	locker, elector := NewLocker(client, time.Minute, Options{}), NewElectorWithHold(client, "app", time.Minute, Options{})
	_, err := locker.Lock(ctx, "job")
	expect(t, errors.Join(err, elector.IsLeader(ctx)), nil)
	expect(t, errors.Join(locker.WithTicket(ctx, "job", check), elector.WithTicket(ctx, check)), nil)
}

func TestCloseReleasesAfterTheHold(t *testing.T) {
	url, ctx := startServer(t), t.Context()
	for _, kind := range []string{"locker", "elector"} {
		client, began := newClient(t, url, ticketing.Lease(time.Hour)), time.Now()
		expect(t, client.Ping(ctx), nil)
		if kind == "locker" {
			locker := NewLocker(client, 2*unit, Options{Logger: quiet})
			lock, err := locker.Lock(ctx, kind)
			expect(t, err, nil)
			expect(t, locker.Close(done()), context.Canceled) // The job is running.
			expect(t, lock.Unlock(ctx), nil)
			expect(t, locker.Close(ctx), nil)
			_, err = locker.Lock(ctx, kind)
			expect(t, err, ticketing.ErrClosed)
		} else {
			elector := NewElectorWithHold(client, kind, 2*unit, Options{})
			expect(t, elector.IsLeader(ctx), nil)
			expect(t, elector.Close(ctx), nil)
			expect(t, elector.Close(ctx), nil)
		}
		held := time.Since(began)
		expect(t, client.Close(), nil)
		if found := inspect(t, url, kind); held < 2*unit || found.HolderCount != 0 {
			t.Errorf("%s: Close returned after %v, and left %+v", kind, held, found)
		}
	}
}

func TestAHoldThatEndsDuringAnOutageIsReleasedAfterIt(t *testing.T) {
	url, socket, ctx := startServer(t), socketPath(t), t.Context()
	ticket, err := newClient(t, url).Acquire(ctx, "job", ticketing.Lease(time.Hour))
	expect(t, err, nil)
	reference, err := ticket.HandOver()
	expect(t, err, nil)
	cutOff := newClient(t, "ticketing+unix://"+socket, ticketing.ReplyTimeout(unit/2))
	go releaseAt(cutOff, reference, time.Now())
	for range 2 {
		expect(t, cutOff.Ping(ctx), ticketing.ErrConnection)
	}

	listener, err := net.Listen("unix", socket)
	expect(t, err, nil)
	defer listener.Close()
	near, err := listener.Accept()
	expect(t, err, nil)
	defer near.Close()
	far, err := net.Dial("tcp", strings.TrimPrefix(url, "ticketing://"))
	expect(t, err, nil)
	defer far.Close()
	go io.Copy(near, far)
	go io.Copy(far, near)
	eventually(t, "the key is released", func() bool { return inspect(t, url, "job").HolderCount == 0 })
}

func TestALeaderThatCannotWaitLeavesItsKeyLocked(t *testing.T) {
	url := startServer(t)
	client := newClient(t, url)
	elector := NewElectorWithHold(client, "app", time.Hour, Options{})
	expect(t, elector.IsLeader(t.Context()), nil)
	expect(t, elector.Close(done()), context.Canceled)
	expect(t, client.Close(), nil)
	if found := inspect(t, url, "app"); found.HolderCount != 1 {
		t.Errorf("the key was released during its hold: %+v", found)
	}
}

func TestMistakesInNamesAreLogged(t *testing.T) {
	var logged bytes.Buffer
	client, _ := ticketing.FakeClient()
	options, ctx := Options{Logger: slog.New(slog.NewTextHandler(&logged, nil))}, t.Context()
	locker := NewLocker(client, 0, options)
	for _, name := range []string{"main.main.func1", "main.main.func1", "maintenance"} {
		lock, err := locker.Lock(ctx, name)
		expect(t, err, nil)
		expect(t, lock.Unlock(ctx), nil)
	}
	expect(t, locker.WithTicket(ctx, "invoices", nil), ticketing.ErrNotHeld)
	expect(t, NewElector(client, "app", options).WithTicket(ctx, nil), ticketing.ErrNotHeld)
	for name, lines := range map[string]int{"main.main.func1": 1, "maintenance": 0, "invoices": 1, "app": 1} {
		if strings.Count(logged.String(), "name="+name) != lines {
			t.Errorf("%s is not logged %d times in %q", name, lines, &logged)
		}
	}
}
