package ticketing

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// REQ-ALIVE-PING REQ-ALIVE-ONEPING: the client sends a single ping if traffic in either direction
// stops for keepalive_s seconds.
func TestASilentServerIsPingedOnceAndThenDisconnected(t *testing.T) {
	r := readyRig(t)
	r.pass(4999 * time.Millisecond)
	r.expectSent()
	r.pass(time.Millisecond)
	r.expectSent("ping echo=0")
	r.reply("ping", frameFields{"echo": uint64(0)})
	r.pass(4999 * time.Millisecond)
	r.expectSent() // There has been traffic in both directions.
	r.pass(time.Millisecond)
	r.expectSent("ping echo=0")
	r.pass(5 * time.Second)
	r.expectSent() // At most one ping is in flight.
	r.pass(5 * time.Second)
	if len(r.disconnects) != 1 || len(r.connects) != 2 {
		t.Fatalf("got disconnects %v and attempts %v, want one disconnect and two attempts", r.disconnects, r.connects)
	}
}

func TestAPingIsSentEvenWhileFramesArrive(t *testing.T) {
	r := readyRig(t)
	for range 4 {
		r.pass(1200 * time.Millisecond)
		r.reply("dropped", frameFields{"token": uint64(99), "reason": uint64(wire.DropOperator)})
	}
	r.pass(200 * time.Millisecond)
	r.expectSent("ping echo=0")
}

func TestTheDisconnectedEndpointIsTriedLast(t *testing.T) {
	r := newRig(t, severalHosts)
	r.loseConnection()
	r.welcome(wire.RoleLeader, "")
	r.succeeded(r.opened)
	r.loseConnection() // The endpoint just lost comes last.
	r.loseConnection()
	if want := []endpoint{hostA, hostB, hostA, hostB}; !slices.Equal(r.connects, want) {
		t.Fatalf("got attempts %v, want %v", r.connects, want)
	}
}

// REQ-SERVICE-SINGLE
func TestASingleServerAmongSeveralEndpointsIsPassedOver(t *testing.T) {
	r := newRig(t, severalHosts)
	r.welcome(wire.RoleStandalone, "")
	r.waits(r.opened)
	r.welcome(wire.RoleLeader, "")
	r.succeeded(r.opened)

	r = newRig(t, severalHosts)
	r.welcome(wire.RoleStandalone, "")
	r.welcome(wire.RoleStandalone, "")
	r.failedSaying(r.opened, ErrConnection, "10.0.0.2:5225: it is a single server, but the URL has several endpoints")

	readyRig(t, func(s *coreSettings) { s.endpoints = []endpoint{hostA, hostA} })
}

func TestOpenFailsAfterOneRound(t *testing.T) {
	r := newRig(t, severalHosts)
	r.loseConnection()
	r.pass(time.Second) // With several endpoints, the connect timeout is one second.
	result := r.outcome(r.opened)
	text := result.err.Error()
	if !strings.Contains(text, "10.0.0.1:5225: cut") || !strings.Contains(text, "10.0.0.2:5225: no greeting within 1000 ms") {
		t.Fatalf("got error %q, want both endpoints with their failures", text)
	}
	r.outcomeFailedWith(result, ErrConnection)
	r.outcomeFailedWith(result, errCut) // REQ-ERROR-CAUSE
}

func (r *rig) outcomeFailedWith(result outcome, sentinel error) {
	r.t.Helper()
	c := newCall()
	c.done <- result
	r.failedWith(c, sentinel)
}

func TestConnectForRetriesTheFirstConnection(t *testing.T) {
	r := newRig(t, func(s *coreSettings) { s.connectForNs = 5 * nsPerS })
	for r.now < 1004*nsPerS {
		r.loseConnection()
		r.waits(r.opened)
		r.pass(1600 * time.Millisecond)
	}
	r.welcome(wire.RoleStandalone, "")
	r.succeeded(r.opened)
}

// REQ-CONNECT-BACKOFF: the first round of connection attempts starts immediately. After that, the
// delay starts at 50 ms and doubles up to 1 s, with 50 % jitter.
func TestBackoffDoublesUpToASecondWithJitter(t *testing.T) {
	b := backoff{seed: []byte("seed")}
	spread := map[bool]int{}
	for step := range 200 {
		ns := b.nextNs()
		base := 50 * nsPerMs
		for range min(step-1, 16) {
			base = min(2*base, nsPerS)
		}
		if step == 0 && ns != 0 || step > 0 && (ns < base/2 || ns > base*3/2) {
			t.Fatalf("step %d: got a delay of %d ns, want %d ns ± 50%% (0 at step 0)", step, ns, base)
		}
		spread[ns > base]++
	}
	if spread[true] < 40 || spread[false] < 40 {
		t.Fatalf("got %d delays above the base and %d others, want at least 40 of each", spread[true], spread[false])
	}
	b.reset()
	if b.nextNs() != 0 {
		t.Fatal("got a delay after reset, want 0")
	}
}

// REQ-CONNECT-RESET: the back-off delay is not reset if a connection closes quickly without the
// server replying to any request. Receiving a reply resets the delay to 50 ms, and staying
// connected for 5 s resets it to zero.
func TestBackoffIsKeptByShortConnections(t *testing.T) {
	r := readyRig(t)
	r.reconnect()
	r.loseConnection()
	if len(r.connects) != 2 {
		t.Fatal("reconnected at once after a short connection, want a back-off")
	}
	r.pass(time.Second)
	r.welcome(wire.RoleStandalone, "")
	r.hold("k", 60_000, 3)
	r.loseConnection()
	if len(r.connects) != 3 {
		t.Fatal("reconnected at once after a short connection, want a back-off")
	}
	r.pass(75 * time.Millisecond)
	if len(r.connects) != 4 {
		t.Fatal("more than 50 ms and a half, though a request was answered")
	}
	r.welcome(wire.RoleStandalone, "")
	r.pass(5 * time.Second)
	r.loseConnection()
	if len(r.connects) != 5 {
		t.Fatal("not at once, though the connection lived 5 s")
	}
}

func TestAFollowersLeaderIsTriedAndNamedInTheError(t *testing.T) {
	r := newRig(t)
	r.welcome(wire.RoleFollower, leader.String())
	if r.connects[1] != leader {
		t.Fatalf("got attempts %v, want %v second", r.connects, leader)
	}
	r.loseConnection()
	for range wire.ClientExtraRoundsMax {
		r.backOff()
		r.loseConnection()
		r.welcome(wire.RoleFollower, leader.String())
	}
	text := r.outcome(r.opened).err.Error()
	if !strings.Contains(text, "--advertise") || !strings.Contains(text, "a follower whose leader is 10.0.0.9:7000") {
		t.Fatalf("got error %q, want it to name the leader and --advertise", text)
	}
}

func TestALeaderlessNodeIsLeftOnTimeoutOrRedirect(t *testing.T) {
	r := newRig(t, severalHosts)
	r.welcome(wire.RoleUnknown, "")
	r.expectSent()
	r.pass(time.Second)
	if r.connects[1] != hostB {
		t.Fatalf("got attempts %v, want %v second", r.connects, hostB)
	}
	r.welcome(wire.RoleUnknown, "")
	r.reply("leader", frameFields{"leader": []byte(hostA.String())})
	if r.connects[2] != hostA {
		t.Fatalf("got attempts %v, want %v third", r.connects, hostA) // An endpoint named in an L frame gets one more try.
	}
	r.welcome(wire.RoleLeader, hostA.String())
	r.succeeded(r.opened)
}

// The client reconnects whenever the server announces a leader change, even if the client is idle
// or is already connected to the announced address.
func TestARedirectReconnectsAndResends(t *testing.T) {
	for _, named := range []string{"", hostA.String(), leader.String()} {
		r := readyRig(t)
		_, c := r.acquire(acquireOptions{}, "k")
		r.sent()
		r.reply("leader", frameFields{"leader": []byte(named)})
		want := hostA
		if named == leader.String() {
			want = leader
		}
		if len(r.disconnects) != 1 || r.connects[1] != want {
			t.Fatalf("leader %q: got disconnects %v and attempts %v, want one disconnect and %v second",
				named, r.disconnects, r.connects, want)
		}
		r.welcome(wire.RoleLeader, named)
		r.expectSent("acquire key=k lease_ms=30000 request_id=1 wait_ms=4294967295")
		r.waits(c)
	}
}

func TestNotServingDropsTheConnectionAndKeepsTheCall(t *testing.T) {
	r := readyRig(t)
	req, c := r.acquire(acquireOptions{}, "k")
	r.sent()
	r.failed(req.id, wire.ErrorNotServing, "")
	r.waits(c)
	r.dropped("after not_serving")
}

func TestOpenFailsIfNoEndpointAuthenticates(t *testing.T) {
	r := newRig(t, severalHosts)
	r.greet()
	r.failed(0, wire.ErrorAuthFailed, "")
	r.greet()
	fields := r.welcomeFields(wire.RoleStandalone, 5, "")
	fields["proof"] = make([]byte, 32)
	r.reply("welcome", fields)
	r.failedWith(r.opened, ErrAuth)
}

// If the client can't reconnect to any server because of an authentication error, all pending calls
// fail. The client tries to connect again on the next call.
func TestAnAuthErrorOnReconnectFailsPendingCalls(t *testing.T) {
	r := readyRig(t)
	_, c := r.acquire(acquireOptions{}, "k")
	r.sent()
	r.loseConnection()
	r.greet()
	r.failed(0, wire.ErrorAuthFailed, "")
	r.failedWith(c, ErrAuth)
	_, c = r.acquire(acquireOptions{}, "k")
	r.welcome(wire.RoleStandalone, "")
	r.expectSent("cancel acquire_id=1 key=k request_id=2", "acquire key=k lease_ms=30000 request_id=3 wait_ms=4294967295")
	r.waits(c)
	r.replyWithID("cancelled", 2)
	r.loseConnection()
	r.refuse()
	r.failedWith(c, ErrAuth)
	r = readyRig(t)
	r.loseConnection()
	r.refuse()
	r.pass(time.Minute) // No cleanup is pending, so nothing is tried.
	if len(r.connects) != 2 {
		t.Fatalf("got attempts %v, want 2", r.connects)
	}
}

func TestAWrongFingerprintIsAnAuthError(t *testing.T) {
	r := newRig(t, func(s *coreSettings) { s.fingerprint = make([]byte, 32); s.fingerprint[0] = 1 })
	r.welcome(wire.RoleStandalone, "")
	r.failedWith(r.opened, ErrAuth)
}

// REQ-CONN-VERSION
func TestAServerWithoutVersion5GetsNoHello(t *testing.T) {
	for _, low := range []byte{3, 6} {
		r := newRig(t)
		r.receive(fmt.Appendf(nil, "TICKET%c%c\x00\xff0123456789abcdef", low, low+1))
		r.expectSent()
		r.failedSaying(r.opened, ErrConnection,
			fmt.Sprintf("no common version: the server speaks %d to %d, this client 5", low, low+1))
	}
}

func TestAMissingGreetingOrWelcomeTimesOut(t *testing.T) {
	r := newRig(t)
	r.pass(3 * time.Second)
	if text := r.outcome(r.opened).err.Error(); !strings.Contains(text, "no greeting within 3000 ms") {
		t.Fatalf("got error %q, want a greeting timeout of 3000 ms", text)
	}
	r = newRig(t)
	r.greet()
	r.pass(5 * time.Second)
	if text := r.outcome(r.opened).err.Error(); !strings.Contains(text, "no welcome within 5000 ms") {
		t.Fatalf("got error %q, want a welcome timeout of 5000 ms", text)
	}
}

func TestAnInvalidHandshakeFailsOpen(t *testing.T) {
	for data, says := range map[string]string{
		"HTTP/1.1 400":                                    "no greeting",
		"\x15\x03\x01\x00\x02":                            "use ticketings://",
		"TICKET\x04\x05\x09\xff0123456789abcdef":          "mode 9 is unknown",
		"TICKET\x04\x05\x00\xff0123456789abcdefA\x00":     "",
		"TICKET\x04\x05\x00\xff0123456789abcdefP\x00\x08": "",
	} {
		r := newRig(t)
		r.receive([]byte(data))
		if says == "" {
			r.waits(r.opened)
			r.receive(make([]byte, 9))
		}
		if text := r.outcome(r.opened).err.Error(); !strings.Contains(text, says) {
			t.Fatalf("greeting %q: got error %q, want it to contain %q", data, text, says)
		}
	}
}

// If a server sends invalid data, the client drops the connection but does not shut down.
func TestAProtocolViolationDropsOnlyTheConnection(t *testing.T) {
	id := func(n uint64) frameFields { return frameFields{"request_id": n} }
	for what, send := range map[string]func(r *rig){
		"an unknown op":        func(r *rig) { r.receive([]byte{'?'}) },
		"a long frame":         func(r *rig) { r.receive([]byte{'T', 0, 9}) },
		"a reply to nothing":   func(r *rig) { r.replyWithID("timed_out", 99) },
		"a wrong reply":        func(r *rig) { r.replyWithID("released", 1) },
		"a second reply":       func(r *rig) { r.replyWithID("timed_out", 1); r.replyWithID("timed_out", 1) },
		"a second welcome":     func(r *rig) { r.reply("welcome", r.welcomeFields(wire.RoleStandalone, 5, "")) },
		"token 0":              func(r *rig) { r.granted(1, 0, 0) },
		"a ping never sent":    func(r *rig) { r.reply("ping", frameFields{"echo": uint64(0)}) },
		"an unknown reason":    func(r *rig) { r.receive([]byte{'D', 0, 9, 0, 0, 0, 0, 0, 0, 0, 1, 9}) },
		"an unknown code":      func(r *rig) { r.receive([]byte{'E', 0, 9, 0, 0, 0, 0, 0, 0, 0, 1, 99}) },
		"auth about a request": func(r *rig) { r.failed(1, wire.ErrorAuthFailed, "") },
		"forbidden about none": func(r *rig) { r.failed(0, wire.ErrorForbidden, "") },
		"a leader that is none": func(r *rig) {
			r.reply("leader", frameFields{"leader": []byte("nowhere")})
		},
		"an acquire after its cancel was answered": func(r *rig) {
			r.core.abandon(r.core.requests.pending[1], r.now)
			r.sent()
			r.reply("cancelled", id(2))
			r.granted(1, 5, 0)
		},
	} {
		r := readyRig(t)
		r.acquire(acquireOptions{}, "k")
		r.sent()
		send(r)
		if len(r.disconnects) != 1 {
			t.Errorf("%s: the connection was kept", what)
		}
		r.welcome(wire.RoleStandalone, "")
		if r.core.closeReason != "" {
			t.Errorf("%s: closed the client", what)
		}
	}
}

func TestInvalidWelcomesAreRejected(t *testing.T) {
	for what, fields := range map[string]func(r *rig) []byte{
		"keepalive": func(r *rig) []byte { return rawWelcome(r, wire.RoleStandalone, 3601, "") },
		"role":      func(r *rig) []byte { return rawWelcome(r, 9, 5, "") },
		"leader":    func(r *rig) []byte { return rawWelcome(r, wire.RoleFollower, 5, "") },
	} {
		r := newRig(t)
		r.greet()
		r.receive(fields(r))
		if r.outcome(r.opened).err == nil {
			t.Errorf("invalid %s: got no error, want the welcome to be rejected", what)
		}
	}
}

// rawWelcome builds a welcome frame with a valid authentication proof. The other fields are not
// checked, so tests can pass invalid values.
func rawWelcome(r *rig, role byte, keepaliveS uint16, named string) []byte {
	f := r.welcomeFields(role, keepaliveS, named)
	body := append([]byte{role, byte(keepaliveS >> 8), byte(keepaliveS)}, f["fingerprint"].([]byte)...)
	body = append(append(body, f["proof"].([]byte)...), named...)
	return append([]byte{'W', 0, byte(len(body))}, body...)
}

func TestInputFromAnOldConnectionIsIgnored(t *testing.T) {
	r := readyRig(t)
	old := r.serial
	_, c := r.acquire(acquireOptions{}, "k")
	r.sent()
	r.reconnect()
	frame := encodeReply(t, "granted", frameFields{"request_id": uint64(1), "token": uint64(9), "waited_ms": uint64(0)})
	r.core.receive(old, frame, r.now)
	r.core.disconnected(old, newError(KindConnection, "late"), r.now)
	r.run()
	r.waits(c)
	if len(r.disconnects) != 0 {
		t.Fatalf("got disconnects %v, want none", r.disconnects)
	}
}

func TestServerTextIsSanitised(t *testing.T) {
	r := readyRig(t)
	req, c := r.acquire(acquireOptions{}, "k")
	r.sent()
	body := append([]byte{'E', 0, 13, 0, 0, 0, 0, 0, 0, 0, byte(req.id), wire.ErrorLeaseTooLong}, "\x1b[1\x7f"...)
	r.receive(body)
	if text := r.outcome(c).err.Error(); text != "ticketing: lease_too_long: ?[1?" {
		t.Fatalf("got error %q, want lease_too_long with the text ?[1?", text)
	}
}

// A bad_frame error with request id 0 fails all unanswered requests, and none of them is resent.
func TestBadFrameWithoutAnIDFailsAllPendingRequests(t *testing.T) {
	r := readyRig(t)
	ticket := r.hold("k", 60_000, 3)
	_, acquiring := r.acquire(acquireOptions{}, "a")
	_, extending := r.extend(ticket, 1000)
	releasing := r.release(r.hold("b", 60_000, 4))
	r.sent()
	r.failed(0, wire.ErrorBadFrame, "op")
	for _, c := range []*call{acquiring, extending, releasing} {
		r.failedWith(c, ErrProtocol)
	}
	r.welcome(wire.RoleStandalone, "")
	r.expectSent("extend key=k lease_ms=1 request_id=6 token=3") // A new extend checks the ticket.
}

// REQ-SHUT-OFFLINE REQ-SHUT-IDLE
func TestCloseReconnectsOnlyToRelease(t *testing.T) {
	r := readyRig(t)
	r.hold("k", 60_000, 3)
	r.loseConnection()
	closed := newCall()
	r.core.close(closed, r.now)
	if r.run(); len(r.connects) != 2 {
		t.Fatalf("got attempts %v right after close, want 2", r.connects)
	}
	r.welcome(wire.RoleStandalone, "")
	r.expectSent("release key=k request_id=2 token=3")
	r.reconnect()
	r.expectSent("release key=k request_id=2 token=3")
	r.waits(closed)
	r.replyWithID("released", 2)
	r.succeeded(closed)
	r = newRig(t)
	r.core.close(closed, r.now)
	r.run()
	r.failedWith(r.opened, ErrClosed)
	r.succeeded(closed)
}
