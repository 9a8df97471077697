package ticketing

import (
	"context"
	"testing"
	"testing/synctest"
)

// A channel that is made in a bubble crashes the program if it is used outside that bubble.
func TestAFakeClientLeavesNothingOfItsBubbleBehind(t *testing.T) {
	common, _ := FakeClient()
	use := func(t *testing.T) {
		own, _ := FakeClient()
		for range 20 { // Under the race detector, a sync.Pool drops values at random.
			for _, client := range []*Client{own, common} {
				must(t, client.WithTicket(t.Context(), "k", func(context.Context, *Ticket) error { return nil }))
			}
		}
		must(t, own.Close())
	}
	synctest.Test(t, use)
	synctest.Test(t, use)
	use(t)
}
