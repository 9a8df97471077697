package ticketing

import (
	"testing"
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// idFor sends a greeting that ends with these eight bytes, and returns the client id of the hello.
func (r *rig) idFor(end string) uint64 {
	r.backOff()
	r.receive([]byte("TICKET\x04\x05\x00\xffa nonce " + end))
	return r.sent()[0].fields["client_id"].(uint64)
}

// REQ-BYTES-COPIES
func TestOnlyTheFirstGreetingChangesAnIDAndOnlyARandomOne(t *testing.T) {
	for _, c := range []struct {
		isRandom bool
		end      string
		want     uint64
	}{
		{true, "\x01\x02\x03\x04\x05\x06\x07\x08", 0x0102030405060708 ^ 42},
		{true, "\xf1\x02\x03\x04\x05\x06\x07\xff", 0xf1020304050607ff ^ 42},
		{false, "\x01\x02\x03\x04\x05\x06\x07\x08", 42},
	} {
		r := newRig(t, func(s *coreSettings) { s.hasRandomID, s.connectForNs = c.isRandom, 60*nsPerS })
		first := r.idFor(c.end)
		r.loseConnection()
		if second := r.idFor("12345678"); first != c.want || second != c.want {
			t.Errorf("got ids %#x and %#x, want %#x", first, second, c.want)
		}
	}
}

// REQ-BYTES-COPIES
func TestAScoutSendsTheIDOfItsClient(t *testing.T) {
	r := suspectingRig(t, func(s *coreSettings) { s.hasRandomID = true })
	r.pass(time.Second)
	r.resolved("10.0.0.2")
	r.greetAs(wire.ModeCluster, 1)
	own, scouts := r.hello["client_id"], decodeRequest(t, r.scoutHellos[0]).fields["client_id"]
	if own == uint64(42) || scouts != own {
		t.Fatalf("got ids %#x and %#x, want the same changed id", own, scouts)
	}
}

// REQ-BYTES-COPIES
func TestAnIDIsRandomUnlessTheCallerGaveIt(t *testing.T) {
	for _, options := range [][]Option{nil, {ClientID(0)}} {
		c, err := NewClient("", options...)
		must(t, err)
		if got := c.driver.core.settings.hasRandomID; got != (options == nil) {
			t.Errorf("hasRandomID = %v with %d options", got, len(options))
		}
		c.Close()
	}
}
