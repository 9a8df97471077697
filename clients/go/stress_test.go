package ticketing

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// runConcurrently runs a function concurrently in count goroutines and waits for all of them to
// finish.
func runConcurrently(count int, run func(at int)) {
	var group sync.WaitGroup
	for at := range count {
		group.Go(func() { run(at) })
	}
	group.Wait()
}

// TestConcurrentCallersExcludeEachOther checks mutual exclusion when 100 callers share one
// connection. It runs 10,000 acquire/release cycles, with ten callers per key.
func TestConcurrentCallersExcludeEachOther(t *testing.T) {
	slow(t)
	s, ctx := sharedServer(t), testContext(t)
	c := s.dial()
	var inside [10]atomic.Int32
	runConcurrently(100, func(at int) {
		key := keyOf(t, at%10)
		for range 100 {
			ticket, err := c.Acquire(ctx, key, Lease(time.Minute))
			if err != nil {
				t.Error(err)
				return
			}
			if inside[at%10].Add(1) != 1 {
				t.Error("two holders of one key")
			}
			inside[at%10].Add(-1)
			if err := ticket.Release(ctx); err != nil {
				t.Error(err)
			}
		}
	})
	s.expectEmpty()
}

// TestACancelThatRacesTheGrantLeavesNothing checks that cancelling an acquire just as it is granted
// leaves no ticket or waiter behind. The test repeats this race 1,000 times.
func TestACancelThatRacesTheGrantLeavesNothing(t *testing.T) {
	slow(t)
	s, ctx := sharedServer(t), testContext(t)
	holder, waiter := s.dial(), s.dial()
	granted := 0
	for round := range 1000 {
		key := keyOf(t, round%7)
		ticket, err := holder.Acquire(ctx, key, Lease(time.Minute))
		must(t, err)
		waiting, cancel := context.WithCancel(ctx)
		ended := make(chan error, 1)
		go func() {
			got, err := waiter.Acquire(waiting, key, Lease(time.Minute))
			if err == nil {
				err = got.Release(ctx)
			}
			ended <- err
		}()
		must(t, waiter.Ping(ctx))
		if round%2 == 0 {
			go cancel()
		}
		must(t, ticket.Release(ctx))
		cancel()
		if err := receive(t, ended); err == nil {
			granted++
		} else if !errors.Is(err, context.Canceled) {
			t.Fatalf("got error %v, want nil or context.Canceled", err)
		}
	}
	t.Logf("%d of 1000 were granted first", granted)
	s.expectEmpty()
}

// TestEachWaiterIsGrantedOnceAfterARestart checks that each call completes exactly once, even if
// the server is killed and restarted while 100 callers are waiting.
func TestEachWaiterIsGrantedOnceAfterARestart(t *testing.T) {
	slow(t)
	s, ctx := startServer(t, nil), testContext(t)
	holder, c := s.dial(), s.dial()
	_, err := holder.Acquire(ctx, "k", Lease(2*time.Minute))
	must(t, err)
	var settled, overlaps, inside atomic.Int32
	done := make(chan struct{})
	go func() {
		defer close(done)
		runConcurrently(100, func(int) {
			ticket, err := c.Acquire(ctx, "k", Lease(time.Minute))
			if err != nil {
				t.Error(err)
				return
			}
			if inside.Add(1) != 1 {
				overlaps.Add(1)
			}
			settled.Add(1)
			inside.Add(-1)
			if err := ticket.Release(ctx); err != nil {
				t.Error(err)
			}
		})
	}()
	s.eventually("all wait", func() bool { _, waiters := s.counts(); return waiters == 100 })
	s.end(9)
	s.startAgain() // In memory mode, a restart drops the holder; the first waiter gets the key.
	receive(t, done)
	if settled.Load() != 100 || overlaps.Load() != 0 {
		t.Fatalf("got %d grants and %d overlaps, want 100 and 0", settled.Load(), overlaps.Load())
	}
	s.expectEmpty()
}

// TestClosedClientsLeakNoGoroutinesOrSockets checks that opening and closing 10,000 clients leaks
// no goroutines or sockets.
func TestClosedClientsLeakNoGoroutinesOrSockets(t *testing.T) {
	slow(t)
	s, ctx := sharedServer(t), testContext(t)
	must(t, s.dial().Ping(ctx))
	defer expectNoLeak(t)()
	runConcurrently(20, func(int) {
		for range 500 {
			c, err := Dial(ctx, s.url, ConnectFor(patience), ReleaseOnClose(true))
			if err != nil {
				t.Error(err)
				return
			}
			if _, err := c.Acquire(ctx, keyOf(t), WaitTimeout(0)); err != nil && !errors.Is(err, ErrHeld) {
				t.Errorf("got error %v, want nil or ErrHeld", err)
			}
			c.Close()
		}
	})
	s.expectEmpty()
}

// TestFailedDialsLeaveNothing checks that a failed Dial leaks no goroutines or sockets.
func TestFailedDialsLeaveNothing(t *testing.T) {
	defer expectNoLeak(t)()
	for range 100 {
		_, err := Dial(testContext(t), "ticketing://127.0.0.1:1,127.0.0.1:2")
		expect(t, err, ErrConnection)
		expect(t, err, syscall.ECONNREFUSED)
	}
}
