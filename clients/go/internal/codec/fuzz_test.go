package codec

import (
	"bytes"
	"testing"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// FuzzReplyReader checks that, for any input, the reader never panics, buffers at most one frame,
// and gives the same result regardless of how the bytes are split.
func FuzzReplyReader(f *testing.F) {
	for _, s := range stanzas(f, "v5-server.vec") {
		f.Add(unhex(f, s["wire"]), 1)
	}
	for _, s := range stanzas(f, "v5-server-malformed.vec") {
		f.Add(unhex(f, s["wire"]), 3)
	}
	f.Fuzz(func(t *testing.T, data []byte, cut int) {
		whole, wholeErr := opsOf(data)
		cut = max(0, min(cut, len(data)))
		split, splitErr := opsOf(data[:cut], data[cut:])
		if !bytes.Equal(whole, split) || (wholeErr == nil) != (splitErr == nil) {
			t.Fatalf("whole %q %v, cut at %d %q %v", whole, wholeErr, cut, split, splitErr)
		}
	})
}

// opsOf feeds chunks of bytes to a reader and returns the opcodes that it parsed, along with any
// error.
func opsOf(pieces ...[]byte) ([]byte, error) {
	var ops []byte
	reader := &wire.ReplyReader{}
	for _, piece := range pieces {
		reader.Add(piece)
		reply, err := reader.Next()
		for ; reply != nil; reply, err = reader.Next() {
			ops = append(ops, reply.Op)
			if reply.Op == wire.ReplyHolders {
				if _, err := wire.ParseHolders(reply.Tail); err != nil {
					return ops, err
				}
			}
		}
		if err != nil {
			return ops, err
		}
		if _, longest, _ := wire.BodyBounds(false, wire.ReplyHolders); reader.Buffered() > wire.HeaderBytes+longest {
			panic("more than a frame is kept")
		}
	}
	return ops, nil
}

// FuzzDecode checks that re-encoding a decoded frame reproduces the original bytes.
func FuzzDecode(f *testing.F) {
	for _, direction := range []string{"client", "server"} {
		for _, s := range stanzas(f, "v5-"+direction+".vec") {
			f.Add(direction == "client", unhex(f, s["wire"]))
		}
	}
	f.Fuzz(func(t *testing.T, fromClient bool, frame []byte) {
		direction := map[bool]string{true: "client", false: "server"}[fromClient]
		name, fields, err := Decode(direction, frame)
		if err != nil {
			return
		}
		again, err := Encode(direction, name, fields)
		if err != nil || !bytes.Equal(again, frame) {
			t.Fatalf("%s %v encodes to %x (%v)", name, fields, again, err)
		}
	})
}
