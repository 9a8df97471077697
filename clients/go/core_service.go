package ticketing

import (
	"bytes"
	"slices"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// service remembers which cluster or single server last served the client. The client stays with
// it, because two services don't exclude each other's holders.
type service struct {
	core           *core
	expectsCluster bool
	fingerprint    []byte // nil until the client has been served.
	mayMove        bool
	// leaderlessNs is since when the nodes of this service have known no leader, or never.
	leaderlessNs int64
	// earlierToken is the highest token of all earlier connections.
	highestToken, earlierToken uint64
	met                        struct{ other, own, ownLeader bool } // In this round.
	// hasGuessed is true if this round relied on kept addresses, and so may have missed this service.
	hasGuessed bool
}

func newService(c *core) service {
	all := c.settings.endpoints
	hasSeveral := slices.ContainsFunc(all, func(e endpoint) bool { return e != all[0] })
	return service{core: c, expectsCluster: hasSeveral, leaderlessNs: never}
}

func (s *service) beginRound() {
	s.met.other, s.met.own, s.met.ownLeader, s.hasGuessed = false, false, false, false
}

// admits records a welcome, and reports whether the client may use or follow its node.
func (s *service) admits(w welcome, nowNs int64) bool {
	if s.fingerprint == nil {
		return true
	}
	if !bytes.Equal(w.fingerprint, s.fingerprint) {
		s.met.other = true
		return s.mayMove
	}
	s.met.own = true
	if w.role == wire.RoleUnknown {
		s.leaderlessNs = min(s.leaderlessNs, nowNs)
	} else {
		s.hasLeader(w.fingerprint)
	}
	return true
}

// hasLeader records that a node with this fingerprint leads, or has named a leader.
func (s *service) hasLeader(fingerprint []byte) {
	if bytes.Equal(fingerprint, s.fingerprint) {
		s.met.ownLeader, s.mayMove, s.leaderlessNs = true, false, never
	}
}

// onRoundFailed records a failed round, and reports whether the client has just been allowed to
// move.
func (s *service) onRoundFailed(nowNs int64) bool {
	hasWaited := s.leaderlessNs <= nowNs-wire.ClientMoveWaitMs*nsPerMs
	couldMove := s.mayMove
	s.mayMove = s.met.other && !s.met.ownLeader && (hasWaited || !s.met.own) && !s.hasGuessed
	s.beginRound()
	return s.mayMove && !couldMove
}

// served records that a node serves the client, and warns if it may not be the one intended.
func (s *service) served(by endpoint, w welcome) {
	if s.fingerprint != nil && !bytes.Equal(w.fingerprint, s.fingerprint) {
		s.core.warn("%v belongs to another service than the one that served this client before; unless that one was"+
			" restored, recovered or grown, a key can now have two holders, so check the URL", by)
	}
	s.fingerprint, s.mayMove, s.leaderlessNs, s.earlierToken = w.fingerprint, false, never, s.highestToken
	s.beginRound()
}

// granted checks a new token. A resent request may get the token of an earlier grant.
func (s *service) granted(token uint64, sendCount int) {
	if token > s.highestToken {
		s.highestToken = token
	} else if token < s.earlierToken && sendCount == 1 {
		s.core.warn("token %d is lower than token %d from an earlier connection, so fencing will reject it; check"+
			" whether the URL leads to two services, or the server has lost its data", token, s.earlierToken)
		s.highestToken, s.earlierToken = token, 0
	}
}
