package wire

import (
	"reflect"
	"testing"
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
		whole, _, wholeErr := feed(data)
		cut = max(0, min(cut, len(data)))
		split, _, splitErr := feed(data[:cut], data[cut:])
		if !reflect.DeepEqual(whole, split) || (wholeErr == nil) != (splitErr == nil) {
			t.Fatalf("whole %v %v, cut at %d %v %v", whole, wholeErr, cut, split, splitErr)
		}
		for _, pieces := range [][][]byte{{data[:cut]}, {data[:cut], data[cut:]}} {
			_, reader, err := feed(pieces...)
			if err == nil && reader.Buffered() > HeaderBytes+serverBodyBounds[ReplyHolders].high {
				t.Fatalf("%d bytes are kept, which is more than a frame", reader.Buffered())
			}
		}
	})
}
