package ticketing

import (
	"context"
	"testing"
)

// dialWithDefaults is like dial, but leaves ReleaseOnClose as it is for a program.
func (s *testServer) dialWithDefaults() *Client {
	s.t.Helper()
	c, err := Dial(testContext(s.t), s.url, ConnectFor(patience))
	must(s.t, err)
	s.t.Cleanup(func() { c.Close() })
	return c
}

// REQ-SHUT-OPTION REQ-SHUT-LEFT
func TestByDefaultCloseKeepsTheKeyOfRunningWork(t *testing.T) {
	s, ctx := sharedServer(t), testContext(t)
	c := s.dialWithDefaults()
	var token uint64
	err := c.WithTicket(ctx, keyOf(t), func(_ context.Context, ticket *Ticket) error {
		token = ticket.Token()
		return c.Close()
	}, Lease(2*patience))
	expect(t, err, ErrLost)
	left, err := s.dial().Adopt(ctx, formatReference(token, keyOf(t)))
	must(t, err)
	must(t, left.Release(ctx))
}

// REQ-SHUT-OPTION
func TestByDefaultCloseFreesTheKeyOfWorkThatStops(t *testing.T) {
	s, ctx := sharedServer(t), testContext(t)
	c := s.dialWithDefaults()
	err := c.WithTicket(ctx, keyOf(t), func(inner context.Context, _ *Ticket) error {
		go c.Close()
		<-inner.Done()
		return inner.Err()
	}, Lease(2*patience))
	expect(t, err, ErrLost)
	s.expectEmpty()
}
