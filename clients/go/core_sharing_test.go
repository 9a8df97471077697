package ticketing

import (
	"encoding/binary"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

func (r *rig) inspect(key string) (*request, *call) {
	r.t.Helper()
	c := newCall()
	req, err := r.core.inspect(key, c, r.now)
	must(r.t, err)
	r.run()
	return req, c
}

func (r *rig) failedSaying(c *call, sentinel error, text string) {
	r.t.Helper()
	err := r.outcome(c).err
	expect(r.t, err, sentinel)
	if !strings.Contains(err.Error(), text) {
		r.t.Fatalf("%q does not say %q", err, text)
	}
}

func holderEntry(token uint64, limit uint16, label string) []byte {
	entry := binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint64(nil, token), limit)
	return append(append(binary.BigEndian.AppendUint32(entry, 1500), byte(len(label))), label...)
}

func holdersFields(id uint64, oldest []byte) frameFields {
	return frameFields{"request_id": id, "holders": uint64(40), "waiters": uint64(2), "paused_ms": uint64(250), "oldest": oldest}
}

// REQ-ARGS-LIMITSENT REQ-VERSION-HIGHEST
func TestLimitsAreSentAndResent(t *testing.T) {
	r := readyRig(t)
	r.acquire(acquireOptions{limit: 1}, "k")
	r.acquire(acquireOptions{limit: 3}, "k")
	r.acquire(acquireOptions{shared: true}, "k")
	for _, r.maxVersion = range []byte{5, 9} {
		r.expectSent(
			"acquire key=k lease_ms=30000 request_id=1 wait_ms=4294967295",
			"acquire_limited key=k lease_ms=30000 limit=3 request_id=2 wait_ms=4294967295",
			"acquire_limited key=k lease_ms=30000 limit=65535 request_id=3 wait_ms=4294967295")
		r.reconnect()
	}
}

// REQ-VERSION-PENDING REQ-ERROR-FORBIDDEN
func TestARefusedCallLeavesTheConnectionOpen(t *testing.T) {
	for code, sentinel := range map[uint64]error{wire.ErrorUpgradePending: ErrInvalidArgument, wire.ErrorForbidden: ErrAuth} {
		r := readyRig(t)
		_, acquiring := r.acquire(acquireOptions{limit: 2}, "k")
		_, inspecting := r.inspect("k")
		_, other := r.acquire(acquireOptions{}, "other")
		r.sent()
		for at, c := range []*call{acquiring, inspecting} {
			r.failed(uint64(at+1), code, "the server's words")
			r.failedSaying(c, sentinel, "the server's words")
		}
		r.granted(3, 7, 0)
		r.succeeded(other)
		r.expectSent()
	}
}

func TestAForbiddenRenewalIsLoggedOnce(t *testing.T) {
	r := readyRig(t)
	req, _ := r.acquire(acquireOptions{lease: new(uint32(3000))}, "k")
	r.sent()
	r.granted(req.id, 7, 0)
	r.logs = nil
	for _, id := range []uint64{2, 3} {
		r.pass(time.Second)
		r.expectSent(fmt.Sprintf("extend key=k lease_ms=3000 request_id=%d token=7", id))
		r.failed(id, wire.ErrorForbidden, "only billing/")
	}
	if want := []string{`could not renew the ticket for "k": forbidden: only billing/`}; !reflect.DeepEqual(r.logs, want) {
		t.Fatalf("got log %q, want %q", r.logs, want)
	}
}

// REQ-CONNECT-FORBIDDEN
func TestForbiddenInsteadOfTheWelcomeIsAnAuthError(t *testing.T) {
	r := newRig(t)
	r.greet()
	r.failed(0, wire.ErrorForbidden, "no rule")
	r.failedSaying(r.opened, ErrAuth, "no rule")
}

// REQ-QUERY-CALL REQ-QUERY-RESULT REQ-FRAME-HOLDERS
func TestInspectIsResentAndDecoded(t *testing.T) {
	r := readyRig(t, func(s *coreSettings) { s.keyPrefix = "team/" })
	_, c := r.inspect("k")
	r.expectSent("inspect key=team/k request_id=1")
	spoilt := encodeReply(t, "holders", holdersFields(1, holderEntry(7, 1, "x")))
	spoilt[len(spoilt)-1] = '\n'
	r.receive(spoilt)
	r.dropped("a control character in a label")
	r.welcome(wire.RoleStandalone, "")
	r.expectSent("inspect key=team/k request_id=1")
	oldest := append(holderEntry(7, 3, "café;1;go/0"), holderEntry(8, wire.HolderLimitShared, "whole")...)
	r.reply("holders", holdersFields(1, append(oldest, holderEntry(9, 50, "")...)))
	left := 1500 * time.Millisecond
	want := Inspection{HolderCount: 40, WaiterCount: 2, PausedFor: 250 * time.Millisecond, Holders: []Holder{
		{Token: 7, Limit: 3, Remaining: left, Label: "café;1;go/0", Name: "café;1"},
		{Token: 8, Shared: true, Remaining: left, Label: "whole", Name: "whole"},
		{Token: 9, Limit: 50, Remaining: left},
	}}
	if got := *r.succeeded(c).inspection; !reflect.DeepEqual(got, want) {
		t.Fatalf("got inspection %+v, want %+v", got, want)
	}
}

func TestInspectEndsWithoutACancel(t *testing.T) {
	r := readyRig(t, func(s *coreSettings) { s.replyTimeoutNs = nsPerS })
	abandoned, _ := r.inspect("k")
	_, late := r.inspect("k")
	r.sent()
	r.core.abandon(abandoned, r.now)
	r.pass(time.Second)
	r.failedWith(late, ErrConnection)
	r.reply("holders", holdersFields(1, []byte{}))
	r.reply("holders", holdersFields(2, []byte{}))
	r.expectSent()
	if len(r.disconnects) > 0 {
		t.Fatal("a late reply broke the connection")
	}
}

func TestTheOwnKeyWarningKnowsEveryTicketOfAKey(t *testing.T) {
	for released, warns := range map[string]bool{"1": true, "2": true, "12": false} {
		r := readyRig(t)
		tickets := map[rune]*heldTicket{'1': r.hold("k", 60_000, 1), '2': r.hold("k", 60_000, 2)}
		r.acquire(acquireOptions{}, "k")
		r.pass(time.Second)
		r.hold("k", 60_000, 3)
		for _, which := range released {
			r.release(tickets[which])
		}
		r.pass(9 * time.Second)
		logs := strings.Join(r.logs, "\n")
		if !strings.Contains(logs, "still waiting") || strings.Contains(logs, "holds itself") != warns {
			t.Errorf("after releasing %s: got log %q, want a long-wait warning with own-key hint = %t", released, logs, warns)
		}
	}
}
