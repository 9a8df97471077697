package ticketing

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// backoff computes the delay between rounds of connection attempts. The delay starts at 50 ms and
// doubles up to 1 s, with 50 % jitter. The jitter is derived from the seed, so it is reproducible.
type backoff struct {
	seed  []byte
	drawn uint64
	step  int
}

// reset clears the back-off, so that the next connection attempt starts immediately.
func (b *backoff) reset() { b.step = 0 }

// shorten sets the next back-off delay to the minimum.
func (b *backoff) shorten() { b.step = 1 }

// nextNs returns the delay before the next round of connection attempts. The first delay after a
// reset is 0.
func (b *backoff) nextNs() int64 {
	step := b.step
	b.step++
	if step == 0 {
		return 0
	}
	baseMs := min(int64(wire.ClientBackoffMsMin)<<min(step-1, 16), wire.ClientBackoffMsMax)
	b.drawn++
	drawn := append(append([]byte(nil), b.seed...), "back-off"...)
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(drawn, b.drawn))
	part := float64(binary.BigEndian.Uint32(sum[:])) / (1 << 32) // 0 to 1
	spread := wire.ClientBackoffJitterPercent / 100.0 * (2*part - 1)
	return int64(float64(baseMs*nsPerMs) * (1 + spread))
}

// place is an endpoint, and the IP address at which to try it. The address is empty for a Unix
// socket, and for a host name that has yet to be resolved.
type place struct {
	endpoint
	address string
}

func placeOf(e endpoint) place {
	if e.hasName() {
		return place{endpoint: e}
	}
	return place{e, e.host}
}

func (p place) isName() bool { return p.host != "" && p.address == "" }

// isResolved reports whether the address came from a look-up.
func (p place) isResolved() bool { return p.address != "" && p.hasName() }

// failure records why an attempt to connect failed.
type failure struct {
	place
	err *Error
}

// rounds chooses which endpoint to try next. It starts with the last known leader and continues
// through the configured list. A host name stands for all of its addresses. The endpoint and the
// address that just disconnected are tried last.
type rounds struct {
	endpoints       []endpoint
	leader, namedBy endpoint // The zero value if there is none.
	lost            place
	tried           map[place]bool
	queue           []place
	retried         bool
	metFollower     bool

	// These fields cover an ordinary round and the extra rounds that follow it.
	failures    []failure
	silent      map[place]bool // The places that have timed out.
	welcomed    bool           // A server of any role was authenticated.
	extraRounds int
}

// hasAlternatives reports whether there is another endpoint, or another address of this one. If
// there is, the client uses a shorter connect timeout.
func (r *rounds) hasAlternatives(e endpoint) bool {
	return len(r.endpoints) > 1 ||
		slices.ContainsFunc(r.queue, func(p place) bool { return p.endpoint == e && p.isResolved() && !r.tried[p] })
}

// hasEarnedExtra reports whether the failed round has earned an extra one. Behind a load balancer,
// another try at the same endpoint may reach the leader.
func (r *rounds) hasEarnedExtra() bool {
	return r.metFollower && r.extraRounds < wire.ClientExtraRoundsMax && !r.wouldSkipListedLeader()
}

// wouldSkipListedLeader reports whether a follower named another endpoint of the URL, which has
// timed out.
func (r *rounds) wouldSkipListedLeader() bool {
	for p := range r.silent {
		if p.endpoint == r.leader {
			return r.leader != r.namedBy && slices.Contains(r.endpoints, r.leader)
		}
	}
	return false
}

// begin starts a new pass through the endpoints. An extra round skips those that have timed out.
func (r *rounds) begin(extra bool) {
	r.extraRounds++
	if !extra {
		r.failures, r.silent, r.welcomed, r.extraRounds = nil, make(map[place]bool), false, 0
	}
	r.tried, r.queue, r.retried, r.metFollower = maps.Clone(r.silent), nil, false, false
	if r.leader != (endpoint{}) {
		r.queue = append(r.queue, placeOf(r.leader))
	}
	for _, e := range r.endpoints {
		if e != r.lost.endpoint {
			r.queue = append(r.queue, placeOf(e))
		}
	}
	if slices.Contains(r.endpoints, r.lost.endpoint) {
		r.queue = append(r.queue, placeOf(r.lost.endpoint))
	}
}

// next returns the next place to try, or false if none is left. Each place is tried once per round.
func (r *rounds) next() (place, bool) {
	for len(r.queue) > 0 {
		p := r.queue[0]
		r.queue = r.queue[1:]
		if !r.tried[p] {
			r.tried[p] = true
			return p, true
		}
	}
	return place{}, false
}

// resolved puts the addresses of a host name at the front of the queue.
func (r *rounds) resolved(e endpoint, addresses []string) {
	var first, last []place
	for _, address := range addresses {
		if address == r.lost.address {
			last = append(last, place{e, address})
		} else {
			first = append(first, place{e, address})
		}
	}
	r.queue = slices.Concat(first, last, r.queue)
}

// failed records why an attempt failed, replacing an earlier failure at the same place.
func (r *rounds) failed(p place, err *Error) {
	r.failures = slices.DeleteFunc(r.failures, func(f failure) bool { return f.place == p })
	r.failures = append(r.failures, failure{p, err})
}

// repeat makes the attempt that has just failed once more.
func (r *rounds) repeat(p place) {
	delete(r.tried, p)
	r.queue = append([]place{p}, r.queue...)
}

// leaderNamed records the leader address that a server reported, if any. The client tries that
// address next.
func (r *rounds) leaderNamed(leader, by endpoint) {
	r.leader, r.namedBy = leader, by
	if leader != (endpoint{}) {
		r.queue = append([]place{placeOf(leader)}, r.queue...)
	}
}

// tryAgain lets the client retry an endpoint that has just been announced as the leader. Only one
// retry is allowed in each round of connection attempts. Otherwise, two nodes that redirect to each
// other could cause an endless loop.
func (r *rounds) tryAgain(e endpoint) {
	if e != (endpoint{}) && !r.retried {
		r.retried = true
		maps.DeleteFunc(r.tried, func(p place, _ bool) bool { return p.endpoint == e })
	}
}

// doesNotLead stops treating a node as the leader after it has refused to serve requests.
func (r *rounds) doesNotLead(e endpoint) {
	if r.leader == e {
		r.leader = endpoint{}
	}
}

// result returns the error to report when all endpoints have failed. It lists each endpoint and why
// it failed.
func (r *rounds) result() *Error {
	var parts []string
	var causes []error
	auth := false
	for _, f := range r.failures {
		part := f.endpoint.String() + ": " + f.err.text
		if f.address != "" && f.address != f.host {
			part += " (at " + f.address + ")"
		}
		if f.endpoint == r.leader && !slices.Contains(r.endpoints, f.endpoint) {
			part += " (named as the leader by " + r.namedBy.String() + "; if it can't be reached from here," +
				" check the --advertise setting of that server)"
		}
		parts = append(parts, part)
		causes = append(causes, f.err.cause)
		auth = auth || f.err.Kind == KindAuth
	}
	text := strings.Join(parts, "; ")
	if text == "" {
		text = "no endpoint was left to try"
	}
	if auth && !r.welcomed {
		return newError(KindAuth, "no server accepted this client: %s", text).from(errors.Join(causes...))
	}
	return newError(KindConnection, "no server could be reached: %s", text).from(errors.Join(causes...))
}
