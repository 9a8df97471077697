package ticketing

import (
	"bufio"
	"encoding/hex"
	"flag"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// The replayer is part of the test binary, because only that can reach the core.
var isReplayer = flag.Bool("lockstep", false, "answer the lines of the lockstep suite instead of running tests")

var replayedStates = map[ticketState]string{
	held: "held", releasing: "releasing", released: "released", lost: "lost", handedOver: "handed_over",
}

// replay passes the lines of the lockstep suite to the core (see conformance/LOCKSTEP.md).
func replay(input io.Reader, output io.Writer) {
	var r replayer
	rows := bufio.NewScanner(input)
	rows.Buffer(nil, math.MaxInt)
	for rows.Scan() {
		var answers []string
		for line := range strings.SplitSeq(rows.Text(), "|") {
			answers = append(answers, r.answer(line))
		}
		fmt.Fprintln(output, strings.Join(answers, "|"))
	}
	if err := rows.Err(); err != nil {
		panic(err)
	}
}

// replayer runs one core at a time. A call's id names its request and its ticket.
type replayer struct {
	core        *core
	nowNs       int64
	stalls      stallWatch
	scoutSerial uint64
	ids         map[*call]string
	requests    map[string]*request
	tickets     map[string]*heldTicket
	reported    []string
}

func (r *replayer) answer(line string) string {
	words := strings.Fields(line)
	nowNs, verb := numberIn[int64](words[0]), words[1]
	r.reported = nil
	if verb == "tick" {
		r.tick(nowNs)
	}
	r.nowNs = nowNs
	r.apply(verb, words[2:])
	r.drain()
	if dueNs := r.core.deadlines.nextNs(); dueNs == never {
		r.report("none")
	} else {
		r.report("%d", dueNs)
	}
	return strings.Join(r.reported, ";")
}

func (r *replayer) report(format string, args ...any) {
	r.reported = append(r.reported, fmt.Sprintf(format, args...))
}

func (r *replayer) tick(untilNs int64) {
	for r.core.deadlines.nextNs() <= untilNs {
		r.nowNs = max(r.nowNs, r.core.deadlines.nextNs())
		r.core.onTime(r.nowNs)
		r.drain()
	}
}

func (r *replayer) apply(verb string, words []string) {
	switch verb {
	case "tick", "connected":
	case "new":
		r.create(words[0], words[1], words[2], words[3])
	case "write":
		if data := r.core.requests.appendOutput(nil, r.nowNs); len(data) > 0 {
			r.report("send %d %x", r.core.link.serial, data)
		}
	case "look":
		ticket := r.tickets[words[0]]
		r.report("is %s %s %d", words[0], replayedStates[ticket.state], ticket.expiresNs)
	case "receive":
		data, err := hex.DecodeString(words[1])
		if err != nil {
			panic(err)
		}
		r.core.receive(numberIn[uint64](words[0]), data, r.nowNs)
	case "cut":
		r.core.disconnected(numberIn[uint64](words[0]), newError(KindConnection, "cut"), r.nowNs)
	case "resolved":
		r.core.resolved(words[0], strings.Split(words[1], ","), r.nowNs)
	case "not_resolved":
		r.core.notResolved(words[0], newError(KindConnection, "no such name"), r.nowNs)
	case "stall":
		r.stalls.expectedNs = r.nowNs - numberIn[int64](words[0])
		if r.stalls.isLate(r.nowNs) {
			r.core.stalled(r.stalls.take(r.nowNs))
		}
	case "cancel":
		r.core.abandon(r.requests[words[0]], r.nowNs)
	default:
		if err := r.begin(verb, words[0], words[1:]); err != nil {
			r.settle(words[0], outcome{err: err})
		}
	}
}

func (r *replayer) create(hosts, replyTimeoutMs, releaseOnClose, connectForMs string) {
	settings := &coreSettings{
		clientID:       42,
		seed:           []byte(strings.Repeat("x", 16)),
		label:          "lockstep",
		secret:         "secret",
		replyTimeoutNs: numberIn[int64](replyTimeoutMs) * nsPerMs,
		releaseOnClose: releaseOnClose == "1",
		connectForNs:   numberIn[int64](connectForMs) * nsPerMs,
		observed:       true,
	}
	for host := range strings.SplitSeq(hosts, ",") {
		settings.endpoints = append(settings.endpoints, endpoint{host: host, port: wire.DefaultPort})
	}
	*r = replayer{
		core:     newCore(settings),
		nowNs:    r.nowNs,
		ids:      map[*call]string{},
		requests: map[string]*request{},
		tickets:  map[string]*heldTicket{},
	}
}

// begin begins a call, and returns its error if it fails at once.
func (r *replayer) begin(verb, id string, words []string) (err error) {
	c, waiting := r.core, newCall()
	r.ids[waiting] = id
	switch verb {
	case "acquire":
		options := acquireOptionsIn(words[1], words[2], words[3], words[4])
		r.requests[id], err = c.acquire(strings.Split(words[0], ","), options, waiting, r.nowNs)
	case "adopt":
		r.requests[id], err = c.adopt(words[0], leaseOptionsIn(words[1], words[2]), waiting, r.nowNs)
	case "extend":
		r.requests[id] = c.tickets.extend(r.tickets[words[0]], numberIn[uint32](words[1]), waiting, r.nowNs)
	case "inspect":
		r.requests[id], err = c.inspect(words[0], waiting, r.nowNs)
	case "ping":
		r.requests[id], err = c.ping(waiting, r.nowNs)
	case "open":
		c.open(waiting, r.nowNs)
	case "close":
		c.close(waiting, r.nowNs)
	case "release":
		c.tickets.releaseTicket(r.tickets[words[0]], waiting, r.nowNs)
	case "hand_over":
		var reference string
		if reference, err = c.tickets.handOver(r.tickets[words[0]], r.nowNs); err == nil {
			r.report("done %s reference %s", id, reference)
		}
	default:
		panic("unknown line: " + verb)
	}
	return err
}

func (r *replayer) drain() {
	for _, e := range r.core.effects {
		switch e := e.(type) {
		case settled:
			r.settle(r.ids[e.call], e.outcome)
		case connectTo:
			if e.isScout {
				r.scoutSerial = e.serial
			}
			r.report("dial %d %s", e.serial, e.address)
		case lookUpName:
			r.report("look_up %s", e.host)
		case sendHello:
			r.report("send %d %x", r.scoutSerial, e.frame)
		case disconnect:
			r.report("drop %d", e.serial)
		case notify:
			if loss, isLoss := e.event.(Lost); isLoss {
				r.report("event lost %d %s", loss.Token, loss.Reason)
			} else {
				r.report("event %s", e.event.EventKind())
			}
		}
	}
	r.core.effects = nil
}

func (r *replayer) settle(id string, result outcome) {
	switch {
	case result.err != nil:
		r.report("done %s %s", id, replayedError(result.err.(*Error)))
	case result.ticket != nil:
		r.tickets[id] = result.ticket
		r.report("done %s ticket %d", id, result.ticket.token)
	default:
		r.report("done %s ok", id)
	}
}

func replayedError(err *Error) string {
	switch {
	case err.Kind == KindLost:
		return "lost " + string(err.Reason)
	case err.Kind == KindTimeout && err.EndedByServer():
		return "timeout by_server"
	}
	return string(err.Kind)
}

func leaseOptionsIn(lease, renew string) acquireOptions {
	leaseMs, autoExtend := numberIn[uint32](lease), renew == "1"
	return acquireOptions{lease: &leaseMs, autoExtend: &autoExtend}
}

func acquireOptionsIn(lease, renew, wait, limit string) acquireOptions {
	options := leaseOptionsIn(lease, renew)
	waitMs := numberIn[uint32](wait)
	options.wait = &waitMs
	if holders := numberIn[uint16](limit); holders == wire.HolderLimitShared {
		options.shared = true
	} else {
		options.limit = holders
	}
	return options
}

func numberIn[N int64 | uint16 | uint32 | uint64](word string) N {
	number, err := strconv.ParseInt(word, 10, 64)
	if err != nil {
		panic(err)
	}
	return N(number)
}
