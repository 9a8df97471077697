package ticketing

import (
	"bytes"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// readGreeting buffers the server's greeting and, once it is complete, responds with a hello frame.
// It returns any bytes that follow the greeting.
func (l *link) readGreeting(data []byte, nowNs int64) (rest []byte, found news, err error) {
	taken := min(len(data), wire.GreetingBytes-len(l.greeting))
	l.greeting = append(l.greeting, data[:taken]...)
	if !wire.LooksLikeGreeting(l.greeting) {
		hint := ""
		if l.greeting[0] == 0x15 || l.greeting[0] == 0x16 {
			hint = " (it speaks TLS: use ticketings://)"
		}
		return nil, nil, broken("no greeting from a ticketing server%s", hint)
	}
	if len(l.greeting) < wire.GreetingBytes {
		return nil, nil, nil
	}
	greeting, err := wire.ParseGreeting(l.greeting)
	if err != nil {
		return nil, nil, err
	}
	if !greeting.SpeaksOurVersion() {
		return nil, l.drop(newError(KindProtocol, "no common version: the server speaks %d to %d, this client %d to %d",
			greeting.MinVersion, greeting.MaxVersion, wire.ProtocolVersionMin, wire.ProtocolVersion), nowNs), nil
	}
	l.hellos++
	l.version = greeting.Version()
	settings := l.core.settings
	l.nonce = wire.ClientNonce(settings.seed, uint64(l.hellos))
	hello := wire.Hello{
		Version: l.version, ClientID: settings.clientID, Connection: l.hellos,
		Nonce: l.nonce, Label: []byte(settings.labels.of(l.version)),
	}
	l.outgoing = append(l.outgoing, outItem{frame: hello.Frame([]byte(settings.secret), l.greeting)})
	l.state = helloSent
	l.core.deadlines.set(&l.alarm, l, nowNs+wire.ClientHandshakeTimeoutMs*nsPerMs)
	return data[taken:], nil, nil
}

// readReply handles replies that concern the connection itself. It passes all other replies on to
// the core.
func (l *link) readReply(reply *wire.Reply, nowNs int64) (news, error) {
	switch reply.Op {
	case wire.ReplyError:
		return l.readError(reply, nowNs)
	case wire.ReplyWelcome:
		if l.state == helloSent {
			return l.readWelcome(reply, nowNs)
		}
	case wire.ReplyLeader:
		if l.state == ready || l.state == leaderless {
			return l.leaderMoved(reply.Tail, nowNs)
		}
	case wire.ReplyPing:
		if l.state == ready && reply.ID == keepaliveEcho {
			if !l.pingUnanswered {
				return nil, broken("a reply to a ping that was not sent")
			}
			l.pingUnanswered = false
			l.setSilenceDeadline() // The next ping may be due before the old deadline.
			return nil, nil
		}
		fallthrough
	default:
		if l.state == ready {
			return reply, nil
		}
	}
	return nil, broken("unexpected frame %c %v", reply.Op, l.state)
}

func (l *link) readWelcome(reply *wire.Reply, nowNs int64) (news, error) {
	settings := l.core.settings
	welcome := wire.Welcome{
		Role: reply.Code, KeepaliveS: reply.KeepaliveS, Fingerprint: reply.Fingerprint, Leader: reply.Tail,
	}
	if !wire.SameProof(welcome.Proof([]byte(settings.secret), l.greeting, l.nonce), reply.Proof) {
		return l.drop(newError(KindAuth, "the server can't prove it knows the shared secret"), nowNs), nil
	}
	if settings.fingerprint != nil && !bytes.Equal(settings.fingerprint, reply.Fingerprint) {
		return l.drop(newError(KindAuth, "the server belongs to another cluster: its fingerprint is %x", reply.Fingerprint), nowNs), nil
	}
	if err := wire.CheckWelcome(reply.Code, reply.KeepaliveS); err != nil {
		return nil, err
	}
	named, err := leaderEndpoint(reply.Tail)
	if err != nil {
		return nil, err
	}
	l.rounds.welcomed = true
	l.keepaliveNs = int64(reply.KeepaliveS) * nsPerS
	switch reply.Code {
	case wire.RoleFollower:
		if named == (endpoint{}) {
			return nil, broken("a follower did not name a leader")
		}
		l.rounds.leaderNamed(named, l.endpoint)
		l.rounds.metFollower = true
		return l.drop(newError(KindConnection, "a follower whose leader is %v", named), nowNs), nil
	case wire.RoleUnknown:
		l.state = leaderless
		l.core.deadlines.set(&l.alarm, l, nowNs+wire.ClientNoLeaderWaitMs*nsPerMs)
		return nil, nil
	}
	if named != (endpoint{}) {
		l.rounds.leaderNamed(named, l.endpoint)
	}
	return l.becomeReady(nowNs), nil
}

func (l *link) becomeReady(nowNs int64) news {
	l.state = ready
	if l.firstConnection {
		l.firstConnection = false
		l.backoff.reset()
	}
	l.readyNs, l.receivedNs = nowNs, nowNs
	l.setSilenceDeadline()
	return linkReady{}
}

func (l *link) readError(reply *wire.Reply, nowNs int64) (news, error) {
	if err := wire.CheckErrorCode(reply.Code); err != nil {
		return nil, err
	}
	row := wire.Errors[reply.Code]
	text := said(reply.Code, string(reply.Tail))
	if l.state == ready {
		switch {
		case reply.ID != 0:
			return reply, nil
		case reply.Code == wire.ErrorNotServing:
			return l.notServing(text, nowNs), nil
		case !row.Closes:
			return nil, broken("%s without a request", row.Name)
		}
		return linkRefused{reply.Code, text}, nil
	}
	kind := KindConnection
	if row.Kind == string(KindAuth) || row.Kind == string(KindProtocol) {
		kind = Kind(row.Kind)
	}
	if reply.Code == wire.ErrorAuthFailed {
		advice := "check"
		if l.core.settings.secret == "" {
			advice = "no secret is set: use"
		}
		text += " (" + advice + " option Secret, TICKETING_SECRET or TICKETING_SECRET_FILE)"
	}
	return l.drop(newError(kind, "%s", text), nowNs), nil
}

func (l *link) leaderMoved(leader []byte, nowNs int64) (news, error) {
	named, err := leaderEndpoint(leader)
	if err != nil {
		return nil, err
	}
	l.rounds.tryAgain(named)
	l.rounds.leaderNamed(named, l.endpoint)
	where := "elsewhere"
	if named != (endpoint{}) {
		where = "to " + named.String()
	}
	return l.reconnect("the server redirects clients "+where, nowNs), nil
}

// leaderEndpoint parses the leader address sent by a server. It returns the zero endpoint if the
// address is empty.
func leaderEndpoint(leader []byte) (endpoint, error) {
	if len(leader) == 0 {
		return endpoint{}, nil
	}
	named, ok := parseAddress(string(leader), 0)
	if !ok {
		return endpoint{}, broken("the leader %q is not host:port", sanitised(string(leader)))
	}
	return named, nil
}
