package ticketing

import (
	"context"
	"slices"
	"testing"
	"time"
)

func TestFakeClientHoldsAKeyUntilItIsReleased(t *testing.T) {
	ctx := testContext(t)
	client, _ := FakeClient()
	ticket, err := client.AcquireSet(ctx, []string{"b", "a"})
	must(t, err)
	_, err = client.TryAcquire(ctx, "b")
	expect(t, err, ErrHeld)
	_, err = client.Acquire(ctx, "a")
	expect(t, err, ErrTimeout)
	if !err.(*Error).EndedByServer() {
		t.Fatal("a held key looks like an outage")
	}
	must(t, ticket.Release(ctx))
	ticket, err = client.Acquire(ctx, "b", Lease(time.Millisecond))
	must(t, err)
	if ticket.Token() != 1_800_000_000_000_000_002 || ticket.Remaining() < time.Hour {
		t.Fatalf("got token %d and %v remaining, want the second token and at least 1h", ticket.Token(), ticket.Remaining())
	}
}

func TestFakesReportTheLeaseOfTheCall(t *testing.T) {
	ctx := testContext(t)
	client, _ := FakeClient()
	byDefault, err := client.Acquire(ctx, "a")
	must(t, err)
	given, err := client.Acquire(ctx, "b", Lease(4*time.Second))
	must(t, err)
	reference, err := given.HandOver()
	must(t, err)
	adopted, err := client.Adopt(ctx, reference, Lease(time.Millisecond))
	must(t, err)
	alone, _ := FakeTicket(7, "c")
	got := []time.Duration{byDefault.Lease(), given.Lease(), adopted.Lease(), alone.Lease()}
	if want := []time.Duration{30 * time.Second, 4 * time.Second, time.Millisecond, 30 * time.Second}; !slices.Equal(got, want) {
		t.Errorf("got leases %v, want %v", got, want)
	}
}

func TestFakeClientLossCancelsTheBodyAndFreesTheKey(t *testing.T) {
	ctx := testContext(t)
	client, lose := FakeClient()
	lose("free")
	err := client.WithTicket(ctx, "k", func(inner context.Context, _ *Ticket) error {
		lose("k")
		expect(t, context.Cause(inner), ErrLost)
		return inner.Err()
	})
	expect(t, err, ErrLost)
	_, err = client.Acquire(ctx, "k")
	must(t, err)
}

func TestFakeClientHoldsAKeyDuringAHandOver(t *testing.T) {
	ctx := testContext(t)
	client, _ := FakeClient()
	ticket, err := client.Acquire(ctx, "k")
	must(t, err)
	reference, err := ticket.HandOver()
	must(t, err)
	_, err = client.TryAcquire(ctx, "k")
	expect(t, err, ErrHeld)
	ticket, err = client.Adopt(ctx, reference)
	must(t, err)
	must(t, ticket.Release(ctx))
	_, err = client.Adopt(ctx, reference)
	expect(t, err, ErrNotHeld)
}

func TestFakeClientLosesItsTicketsWhenClosed(t *testing.T) {
	ctx := testContext(t)
	client, _ := FakeClient()
	ticket, err := client.Acquire(ctx, "k")
	must(t, err)
	must(t, client.Ping(ctx))
	must(t, client.Close())
	must(t, client.Close())
	expect(t, ticket.Release(ctx), ErrLost)
	expect(t, client.Ping(ctx), ErrClosed)
}
