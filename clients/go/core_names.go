package ticketing

import (
	"slices"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// hostName is what the client knows about one host name.
type hostName struct {
	answer  []string // The addresses from the last look-up that succeeded.
	isFresh bool     // Whether answer is from the latest look-up, and no other is running.
	beganNs int64    // When the running look-up began, or never.
	// skipped is the endpoint whose attempt stopped waiting for the running look-up, if any.
	skipped endpoint
	// hasEnded is true if a look-up has ended since the client last lost its connection.
	hasEnded bool
}

// names remembers the addresses of host names, so that a failover doesn't need the name server. It
// runs at most one look-up for each name. Its alarm starts the look-ups in the background.
type names struct {
	alarm
	core         *core
	known        map[string]*hostName
	wasSlow      bool
	refreshesAll bool // Whether the next refresh includes the names that have an answer.
	// isTrusted is true if kept addresses may be used. Only a cluster's fingerprint can vouch for
	// them.
	isTrusted bool
	// hasRoundFailed is true if a round has failed since the client last lost its connection.
	hasRoundFailed bool
}

func (n *names) of(host string) *hostName {
	if n.known[host] == nil {
		n.known[host] = &hostName{beganNs: never}
	}
	return n.known[host]
}

// Look-ups.

// limitMs returns how long an attempt waits for a look-up.
func (n *names) limitMs() int64 {
	if n.isTrusted {
		return wire.ClientResolveFreshMs
	}
	return wire.ClientResolveTimeoutMs
}

// lookUp starts a look-up unless one is running, and returns until when to wait for it.
func (n *names) lookUp(host string, nowNs int64) int64 {
	name := n.of(host)
	if name.beganNs == never {
		name.beganNs, name.isFresh = nowNs, false
		n.core.emit(lookUpName{host})
	}
	sinceNs := nowNs
	if n.isTrusted {
		sinceNs = name.beganNs
	}
	return max(nowNs, sinceNs+n.limitMs()*nsPerMs)
}

// skip records that an attempt has stopped waiting for its look-up.
func (n *names) skip(e endpoint) { n.of(e.host).skipped = e }

// ended records the end of a look-up, however late. A failed one has no addresses. If an attempt
// skipped the look-up, and it has a new address, ended returns that attempt's endpoint. Otherwise,
// it returns the zero endpoint.
func (n *names) ended(host string, addresses []string, nowNs int64) (skipped endpoint) {
	name := n.of(host)
	n.wasSlow = n.wasSlow || nowNs-name.beganNs > wire.ClientRefreshFirstMs*nsPerMs
	if slices.ContainsFunc(addresses, func(a string) bool { return !slices.Contains(name.answer, a) }) {
		skipped = name.skipped
	}
	if name.isFresh = len(addresses) > 0; name.isFresh {
		name.answer = addresses
	}
	name.beganNs, name.skipped, name.hasEnded = never, endpoint{}, true
	return skipped
}

// awaitsAnswer reports whether a skipped look-up may still answer in time, so that no round has
// failed. Only each name's first look-up counts, or a slow name server would hide an outage forever.
func (n *names) awaitsAnswer(nowNs int64) bool {
	for _, name := range n.known {
		if name.skipped != (endpoint{}) && !name.hasEnded && nowNs-name.beganNs < wire.ClientResolveTimeoutMs*nsPerMs {
			return true
		}
	}
	return false
}

// Kept addresses.

// answer returns a name's last answer, which is empty if it has had none.
func (n *names) answer(host string) []string { return n.of(host).answer }

// isKept reports whether a place has an address that its name's latest look-up didn't give.
func (n *names) isKept(p place) bool {
	if !p.isResolved() {
		return false
	}
	name := n.of(p.host)
	return !name.isFresh || !slices.Contains(name.answer, p.address)
}

// The connection, and look-ups in the background.

// served records that a server has accepted the client.
func (n *names) served(role byte, nowNs int64) {
	n.isTrusted = role == wire.RoleLeader
	for _, name := range n.known {
		name.skipped = endpoint{}
	}
	if !n.isTrusted {
		n.core.deadlines.clear(&n.alarm)
	} else if n.place == 0 && slices.ContainsFunc(n.core.settings.endpoints, endpoint.hasName) {
		n.scheduleRefresh(n.wasSlow, nowNs)
	}
}

// lost records that the connection to that server has ended.
func (n *names) lost() {
	n.hasRoundFailed = false
	for _, name := range n.known {
		name.hasEnded = false
	}
}

// refresh looks up the URL's names in the background. This is what the timer does.
func (n *names) refresh(nowNs int64) {
	for _, e := range n.core.settings.endpoints {
		if e.hasName() && (n.refreshesAll || len(n.answer(e.host)) == 0) {
			n.lookUp(e.host, nowNs)
		}
	}
	n.scheduleRefresh(true, nowNs)
}

func (n *names) scheduleRefresh(ofAll bool, nowNs int64) {
	delayMs := int64(wire.ClientRefreshFirstMs)
	if n.refreshesAll = ofAll; ofAll {
		delayMs = wire.ClientRefreshMs
	}
	n.core.deadlines.set(&n.alarm, n, nowNs+delayMs*nsPerMs)
}
