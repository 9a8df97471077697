package ticketing

import (
	"log/slog"
	"slices"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

const (
	// fakeLeaseMs is how long every lease lasts at least, because a fake has no timer to renew one.
	fakeLeaseMs = 86_400_000
	// firstFakeToken is as large as a real token, so that a type that is too narrow fails in tests.
	firstFakeToken = 1_800_000_000_000_000_001
)

// FakeClient returns an in-memory client for testing without a server. Its locks are not shared
// with other clients, and it never waits for a key. An acquire that would have to wait fails
// immediately, with ErrHeld if the wait timeout is 0 and ErrTimeout otherwise. Tokens start at
// 1800000000000000001, as large as real ones, and every holder is named "fake". A ticket reports the
// lease that its call asked for, but lasts at least a day.
//
// The returned lose function simulates an operator releasing a key: every ticket that holds the key
// is lost.
func FakeClient() (client *Client, lose func(key string)) {
	d, server := newFakeDriver()
	return &Client{d}, func(key string) {
		d.do(func(c *core, nowNs int64) {
			for _, h := range slices.Clone(server.holders[key]) {
				c.tickets.dropped(h.Token, LostOperator, nowNs)
				server.free(h.Token)
			}
		})
	}
}

// FakeTicket returns a ticket that needs no client or server, for testing code that takes a
// [Locker]. The ticket's keys are sorted. The ticket is held until you release it or hand it over;
// neither operation can fail. The returned lose function marks the ticket as lost, as if an
// operator had released it.
func FakeTicket(token uint64, keys ...string) (ticket *Ticket, lose func()) {
	keys = slices.Sorted(slices.Values(keys))
	d, _ := newFakeDriver()
	t := &heldTicket{token: token, keys: keys, shownKeys: keys, leaseMs: wire.ClientLeaseMsDefault, state: held, extendNs: never}
	d.do(func(c *core, nowNs int64) {
		c.tickets.updateExpiry(t, nowNs, fakeLeaseMs)
		c.tickets.held[token] = t
	})
	return &Ticket{driver: d, held: t}, func() {
		d.do(func(c *core, nowNs int64) { c.tickets.dropped(token, LostOperator, nowNs) })
	}
}

// fakeServer is an in-memory server that answers the client core's requests immediately.
type fakeServer struct {
	holders   map[string][]wire.Holder // For each key, in token order.
	nextToken uint64
}

func newFakeDriver() (*driver, *fakeServer) {
	server := &fakeServer{holders: make(map[string][]wire.Holder), nextToken: firstFakeToken}
	d := &driver{
		core: newCore(&coreSettings{}), log: &logQueue{logger: slog.New(slog.DiscardHandler)}, armedNs: never,
		stalls: stallWatch{expectedNs: never}, fakeServer: server.answerAll, closed: make(chan struct{}),
	}
	d.core.link.state = ready
	return d, server
}

func (s *fakeServer) answerAll(c *core, nowNs int64) {
	c.link.outgoing = nil
	for _, r := range c.requests.inOrder() {
		c.requests.remove(r)
		lastsMs := max(r.leaseMs, fakeLeaseMs)
		switch {
		case acquires.has(r.op):
			s.acquire(c, r, lastsMs, nowNs)
		case r.op == wire.OpRelease:
			s.free(r.ticket.token)
			c.tickets.onReleaseReply(r, true, nowNs)
		case r.purpose == forAdopting && slices.ContainsFunc(s.holders[r.keys[0]], hasToken(r.token)):
			c.tickets.adopted(r, lastsMs, nowNs)
		case r.purpose == forAdopting:
			c.requests.fail(r, newError(KindNotHeld, "no ticket has this reference"))
		case r.op == wire.OpExtend:
			c.tickets.onExtended(r, lastsMs, nowNs)
		case r.op == wire.OpInspect:
			c.requests.settle(r, outcome{inspection: s.inspect(r.keys[0])})
		default:
			c.requests.settle(r, outcome{})
		}
	}
	if c.isClosing { // A fake has no timer, and nobody else could get its keys.
		c.finishClose(nowNs)
	}
}

func (s *fakeServer) acquire(c *core, r *request, lastsMs uint32, nowNs int64) {
	if slices.ContainsFunc(r.keys, func(key string) bool { return !s.hasRoom(key, r.limit) }) {
		err := serverTimeout(quoted(r.keys) + " is held")
		if r.waitMs == wire.WaitMsTry {
			err.Kind = KindHeld
		}
		c.requests.fail(r, err)
		return
	}
	r.token = s.nextToken
	s.nextToken++
	for _, key := range r.keys {
		s.holders[key] = append(s.holders[key], wire.Holder{
			Token: r.token, Limit: r.limit, RemainingMs: lastsMs, Label: "fake;go/" + Version,
		})
	}
	c.tickets.adopted(r, lastsMs, nowNs) // Unlike a grant, this can last longer than the lease.
}

// hasRoom reports whether one more holder would exceed neither its own limit nor any holder's.
func (s *fakeServer) hasRoom(key string, limit uint16) bool {
	for _, h := range s.holders[key] {
		limit = min(limit, h.Limit)
	}
	return limit == wire.HolderLimitShared || len(s.holders[key]) < int(limit)
}

func (s *fakeServer) inspect(key string) *Inspection {
	holders := s.holders[key]
	found := &Inspection{HolderCount: len(holders)}
	for _, h := range holders[:min(len(holders), wire.InspectHoldersMax)] {
		found.Holders = append(found.Holders, holderOf(h))
	}
	return found
}

func (s *fakeServer) free(token uint64) {
	for key, holders := range s.holders {
		if s.holders[key] = slices.DeleteFunc(holders, hasToken(token)); len(s.holders[key]) == 0 {
			delete(s.holders, key)
		}
	}
}

func hasToken(token uint64) func(wire.Holder) bool {
	return func(h wire.Holder) bool { return h.Token == token }
}
