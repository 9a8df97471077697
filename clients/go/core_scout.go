package ticketing

import (
	"bytes"
	"slices"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// suspect is the silent leader, as the client's own connection knows it.
type suspect struct {
	place
	slot    byte
	welcome welcome
	secret  string
}

// scout asks other nodes who leads, while the client keeps its connection to a silent leader. It
// makes one short connection after another, until it finds a new leader or is stopped.
type scout struct {
	alarm
	core      *core
	suspect   suspect
	rounds    rounds
	serial    uint64 // 0 between connections.
	endpoint  endpoint
	awaited   string // The host name whose look-up the scout waits for, if any.
	handshake handshake
	reader    wire.ReplyReader
}

func newScout(c *core, of suspect) *scout {
	endpoints := slices.DeleteFunc(slices.Clone(c.settings.endpoints), func(e endpoint) bool { return e == of.endpoint })
	if len(endpoints) == 0 { // A single endpoint may be a load balancer, or have several addresses.
		endpoints = c.settings.endpoints
	}
	s := &scout{core: c, suspect: of, rounds: rounds{endpoints: endpoints, lost: of.place}}
	s.rounds.begin(false)
	return s
}

// owns reports whether there is a scout, and the connection is its current one.
func (s *scout) owns(serial uint64) bool { return s != nil && s.serial == serial }

// stop closes the scout's connection, if it has one.
func (s *scout) stop() {
	if s.serial != 0 && s.awaited == "" {
		s.core.emit(disconnect{s.serial})
	}
	s.serial = 0
	s.core.deadlines.clear(&s.alarm)
}

// tryNext goes on to the next node. This is also what the scout's timer does.
func (s *scout) tryNext(nowNs int64) {
	s.stop()
	if s.awaited != "" { // The scout tries the name's last answer, new or old.
		s.rounds.resolved(s.endpoint, s.core.names.answer(s.awaited))
		s.awaited = ""
	}
	next, found := s.rounds.next()
	if !found {
		s.rounds.begin(false)
		s.pause(wire.ClientEarlyPingDivisor, nowNs)
		return
	}
	s.serial, s.endpoint = s.core.takeSerial(), next.endpoint
	s.handshake, s.reader = handshake{}, wire.ReplyReader{}
	if next.isName() {
		s.awaited = next.host
		s.core.deadlines.set(&s.alarm, s, s.core.names.lookUp(next.host, nowNs))
		return
	}
	s.setTimeout(wire.ClientConnectTimeoutSeveralMs, nowNs)
	s.core.emit(connectTo{serial: s.serial, place: next, isScout: true})
}

// receive returns the new leader if the bytes prove that there is one, or else the zero endpoint.
func (s *scout) receive(data []byte, nowNs int64) endpoint {
	w, err := s.readWelcome(data, nowNs)
	if w == nil && err == nil {
		return endpoint{}
	}
	if err != nil || !bytes.Equal(w.fingerprint, s.suspect.welcome.fingerprint) ||
		w.role != wire.RoleLeader && w.role != wire.RoleFollower {
		s.tryNext(nowNs)
		return endpoint{}
	}
	s.stop()
	switch {
	case w.role == wire.RoleLeader && (s.endpoint != s.suspect.endpoint || w.leader == endpoint{}):
		return s.endpoint // It is known to work, unlike the node's own address, and is not shared.
	case w.role == wire.RoleLeader || w.leader != s.suspect.welcome.leader:
		return w.leader
	}
	s.pause(wire.ClientScoutDivisor, nowNs)
	return endpoint{}
}

// readWelcome continues the handshake. It returns nil and no error if it needs more bytes.
func (s *scout) readWelcome(data []byte, nowNs int64) (w *welcome, err error) {
	if s.handshake.greeting == nil {
		data, err = s.handshake.readGreeting(data)
		greeting := s.handshake.greeting
		if greeting == nil {
			return nil, err
		}
		// A hello to the suspect itself would take over the client's connection.
		if greeting.Mode != wire.ModeCluster || greeting.Slot == s.suspect.slot {
			return nil, protocolError("not another node")
		}
		hello, err := s.handshake.hello(s.core, s.suspect.secret)
		if err != nil {
			return nil, err
		}
		s.core.emit(sendHello{hello})
		s.setTimeout(wire.ClientHandshakeTimeoutMs, nowNs)
	}
	s.reader.Add(data)
	reply, err := s.reader.Next()
	if reply == nil || err != nil {
		return nil, err
	}
	if reply.Op != wire.ReplyWelcome {
		return nil, protocolError("the node sent no welcome")
	}
	return s.handshake.checkWelcome(reply, s.core.settings.fingerprint)
}

func (s *scout) setTimeout(limitMs, nowNs int64) {
	s.core.deadlines.set(&s.alarm, s, nowNs+limitMs*nsPerMs)
}

func (s *scout) pause(keepaliveDivisor, nowNs int64) {
	s.core.deadlines.set(&s.alarm, s, nowNs+s.suspect.welcome.keepaliveNs/keepaliveDivisor)
}
