package ticketing

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

var (
	hostA  = endpoint{host: "10.0.0.1", port: 5225}
	hostB  = endpoint{host: "10.0.0.2", port: 5225}
	leader = endpoint{host: "10.0.0.9", port: 7000}
	errCut = errors.New("cut by a test")
)

// rig drives a core with a scripted transport and a manually advanced clock.
type rig struct {
	t           *testing.T
	core        *core
	now         int64
	connects    []endpoint
	addresses   []string
	lookedUp    string // The host name of the latest look-up.
	serial      uint64
	disconnects []uint64
	events      []Event
	logs        []string
	closed      int
	opened      *call
	maxVersion  byte // The highest version that the next greeting offers.
	greeting    []byte
	hello       frameFields
	scoutHellos [][]byte
}

// frame is a decoded frame from the core's output.
type frame struct {
	name   string
	fields frameFields
}

func (f frame) String() string {
	parts := []string{f.name}
	for _, name := range slices.Sorted(maps.Keys(f.fields)) {
		value := f.fields[name]
		if data, isBytes := value.([]byte); isBytes {
			value = string(data)
		}
		if keys, isKeys := value.([][]byte); isKeys {
			value = fmt.Sprintf("%s", keys)
		}
		parts = append(parts, fmt.Sprintf("%s=%v", name, value))
	}
	return strings.Join(parts, " ")
}

func newRig(t *testing.T, changes ...func(*coreSettings)) *rig {
	t.Helper()
	settings := &coreSettings{
		endpoints: []endpoint{hostA}, clientID: 42, seed: []byte("0123456789abcdef"), label: "a test;go/0",
		replyTimeoutNs: 10 * nsPerS, releaseOnClose: true, observed: true,
	}
	for _, change := range changes {
		change(settings)
	}
	r := &rig{t: t, core: newCore(settings), now: 1000 * nsPerS, opened: newCall(), maxVersion: wire.ProtocolVersion}
	r.core.open(r.opened, r.now)
	r.run()
	return r
}

// readyRig returns a rig whose client has completed the handshake.
func readyRig(t *testing.T, changes ...func(*coreSettings)) *rig {
	t.Helper()
	r := newRig(t, changes...)
	r.welcome(wire.RoleStandalone, "")
	r.succeeded(r.opened)
	return r
}

// quietRig is like readyRig, but no keep-alive is due for an hour.
func quietRig(t *testing.T) *rig {
	t.Helper()
	r := newRig(t)
	r.greet()
	r.reply("welcome", r.welcomeFields(wire.RoleStandalone, 3600, ""))
	return r
}

func severalHosts(s *coreSettings) { s.endpoints = []endpoint{hostA, hostB} }

// run performs the actions that the core has requested.
func (r *rig) run() {
	for len(r.core.effects) > 0 {
		effects := r.core.effects
		r.core.effects = nil
		for _, e := range effects {
			switch e := e.(type) {
			case settled:
				select {
				case e.call.done <- e.outcome:
				default:
					r.t.Fatal("a call was settled twice")
				}
			case connectTo:
				r.connects, r.serial = append(r.connects, e.endpoint), e.serial
				r.addresses = append(r.addresses, e.address)
			case lookUpName:
				r.lookedUp, r.addresses = e.host, append(r.addresses, "")
			case sendHello:
				r.scoutHellos = append(r.scoutHellos, e.frame)
			case disconnect:
				r.disconnects = append(r.disconnects, e.serial)
			case notify:
				r.events = append(r.events, e.event)
			case logLine:
				r.logs = append(r.logs, e.text)
			case ticketEnded:
				for _, listener := range e.listeners {
					listener.ended(e.err)
				}
			case coreClosed:
				r.closed++
			}
		}
	}
}

func (r *rig) resolved(addresses ...string) {
	r.core.resolved(r.lookedUp, addresses, r.now)
	r.run()
}

// backOff advances the clock to the next connection attempt.
func (r *rig) backOff() {
	for r.core.link.state == backingOff {
		r.pass(time.Millisecond)
	}
}

// greet establishes the connection, sends the server's greeting and checks the hello frame that the
// client sends in reply.
func (r *rig) greet() {
	r.t.Helper()
	r.backOff()
	r.greeting = fmt.Appendf(nil, "TICKET\x04%c\x00\xffnonce%011d", r.maxVersion, r.serial)
	r.receive(r.greeting)
	frames := r.sent()
	if len(frames) != 1 || frames[0].name != "hello" {
		r.t.Fatalf("the greeting was answered with %v", frames)
	}
	r.hello = frames[0].fields
	hello := wire.Hello{
		Version: 5, ClientID: 42, Connection: uint32(r.hello["connection"].(uint64)),
		Nonce: wire.ClientNonce(r.core.settings.seed, r.hello["connection"].(uint64)), Label: []byte("a test;go/0"),
	}
	if !wire.SameProof(hello.Mac(nil, r.greeting), r.hello["mac"].([]byte)) {
		r.t.Fatal("the mac of the hello is wrong")
	}
}

// welcome completes the handshake by sending the server's greeting and welcome frame.
func (r *rig) welcome(role byte, named string) {
	r.t.Helper()
	r.greet()
	r.reply("welcome", r.welcomeFields(role, 5, named))
}

func (r *rig) welcomeFields(role byte, keepaliveS uint16, named string) frameFields {
	w := wire.Welcome{Role: role, KeepaliveS: keepaliveS, Fingerprint: make([]byte, 32), Leader: []byte(named)}
	return frameFields{
		"role": uint64(role), "keepalive_s": uint64(keepaliveS), "fingerprint": w.Fingerprint, "leader": w.Leader,
		"proof": w.Proof(nil, r.greeting, r.hello["client_nonce"].([]byte)),
	}
}

func (r *rig) receive(data []byte) {
	r.core.receive(r.serial, data, r.now)
	r.run()
}

func (r *rig) reply(name string, fields frameFields) {
	r.t.Helper()
	r.receive(encodeReply(r.t, name, fields))
}

func (r *rig) granted(id, token, waitedMs uint64) {
	r.t.Helper()
	r.reply("granted", frameFields{"request_id": id, "token": token, "waited_ms": waitedMs})
}

// replyWithID sends a reply that contains only a request id.
func (r *rig) replyWithID(name string, id uint64) {
	r.t.Helper()
	r.reply(name, frameFields{"request_id": id})
}

func (r *rig) failed(id, code uint64, text string) {
	r.t.Helper()
	r.reply("error", frameFields{"request_id": id, "code": code, "text": []byte(text)})
}

// sent drains the core's output and returns it as frames.
func (r *rig) sent() []frame {
	r.t.Helper()
	var frames []frame
	for data := r.core.requests.appendOutput(nil, r.now); len(data) > 0; {
		size := wire.HeaderBytes + int(binary.BigEndian.Uint16(data[1:]))
		frames, data = append(frames, decodeRequest(r.t, data[:size])), data[size:]
	}
	return frames
}

// expectSent checks the core's pending output against the given lines, one per frame.
func (r *rig) expectSent(lines ...string) {
	r.t.Helper()
	var got []string
	for _, f := range r.sent() {
		got = append(got, f.String())
	}
	if !slices.Equal(got, lines) {
		r.t.Fatalf("sent %q\nwant %q", got, lines)
	}
}

// pass advances the clock by d, letting the core handle each deadline as it is reached.
func (r *rig) pass(d time.Duration) {
	end := r.now + int64(d)
	for next := r.core.deadlines.nextNs(); next <= end; next = r.core.deadlines.nextNs() {
		r.now = max(r.now, next)
		r.core.onTime(r.now)
		r.run()
	}
	r.now = end
}

// loseConnection simulates a lost connection.
func (r *rig) loseConnection() {
	r.core.disconnected(r.serial, newError(KindConnection, "cut").from(errCut), r.now)
	r.run()
}

// reconnect drops the connection and completes the handshake on a new one.
func (r *rig) reconnect() {
	r.t.Helper()
	r.loseConnection()
	r.welcome(wire.RoleStandalone, "")
}

func (r *rig) acquire(options acquireOptions, keys ...string) (*request, *call) {
	r.t.Helper()
	c := newCall()
	req, err := r.core.acquire(keys, options, c, r.now)
	if err != nil {
		r.t.Fatal(err)
	}
	r.run()
	return req, c
}

// hold acquires a key with a fixed lease and simulates the grant. This consumes one request id.
func (r *rig) hold(key string, leaseMs uint32, token uint64) *heldTicket {
	r.t.Helper()
	req, c := r.acquire(fixed(leaseMs), key)
	r.sent()
	r.granted(req.id, token, 0)
	return r.succeeded(c).ticket
}

func fixed(leaseMs uint32) acquireOptions {
	return acquireOptions{lease: &leaseMs, autoExtend: new(false)}
}

func waiting(leaseMs, waitMs uint32) acquireOptions {
	options := fixed(leaseMs)
	options.wait = &waitMs
	return options
}

func (r *rig) release(t *heldTicket) *call {
	c := newCall()
	r.core.tickets.releaseTicket(t, c, r.now)
	r.run()
	return c
}

func (r *rig) extend(t *heldTicket, leaseMs uint32) (*request, *call) {
	c := newCall()
	req := r.core.tickets.extend(t, leaseMs, c, r.now)
	r.run()
	return req, c
}

func (r *rig) outcome(c *call) outcome {
	r.t.Helper()
	select {
	case result := <-c.done:
		return result
	default:
		r.t.Fatal("the call is still waiting, want a result")
		return outcome{}
	}
}

func (r *rig) succeeded(c *call) outcome {
	r.t.Helper()
	result := r.outcome(c)
	if result.err != nil {
		r.t.Fatalf("got error %v, want the call to succeed", result.err)
	}
	return result
}

func (r *rig) failedWith(c *call, sentinel error) {
	r.t.Helper()
	if result := r.outcome(c); !errors.Is(result.err, sentinel) {
		r.t.Fatalf("got ticket %v and error %v, want error %v", result.ticket, result.err, sentinel)
	}
}

func (r *rig) waits(c *call) {
	r.t.Helper()
	if len(c.done) > 0 {
		r.t.Fatalf("the call ended with error %v, want it to keep waiting", (<-c.done).err)
	}
}

func (r *rig) kinds() string {
	var kinds []string
	for _, e := range r.events {
		kinds = append(kinds, e.EventKind())
	}
	r.events = nil
	return strings.Join(kinds, " ")
}

func (r *rig) dropped(what string) {
	r.t.Helper()
	r.backOff()
	if len(r.disconnects) == 0 || r.disconnects[len(r.disconnects)-1] != r.serial-1 {
		r.t.Fatalf("%s: the connection was kept", what)
	}
}
