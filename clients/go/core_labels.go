package ticketing

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// labels holds the two forms of a client's label, because a hello of version 4 allows only
// printable ASCII without spaces.
type labels struct{ text, ascii string }

func (l labels) of(version byte) string {
	if version < wire.SharingVersion {
		return l.ascii
	}
	return l.text
}

// makeLabels builds a client's labels from its name (sanitised and truncated to fit), the language
// and the library version.
func makeLabels(name string) labels {
	const tail = ";go/" + Version
	const room = wire.LabelBytesMax - len(tail)
	var text []byte
	for rest := name; rest != ""; {
		r, size := utf8.DecodeRuneInString(rest)
		if unicode.IsControl(r) || r == utf8.RuneError && size == 1 {
			r = '_'
		}
		if len(text)+utf8.RuneLen(r) > room {
			break
		}
		text, rest = utf8.AppendRune(text, r), rest[size:]
	}
	ascii := strings.Map(visibleOrUnderscore, name)
	return labels{text: string(text) + tail, ascii: ascii[:min(len(ascii), room)] + tail}
}

// givenLabels validates the value of the test-only Label option.
func givenLabels(label string) (labels, error) {
	if len(label) < wire.LabelBytesMin || len(label) > wire.LabelBytesMax || !wire.IsLabelText(wire.ProtocolVersion, []byte(label)) {
		return labels{}, invalid("the label is %q: it must be %d to %d bytes of UTF-8 without control characters",
			label, wire.LabelBytesMin, wire.LabelBytesMax)
	}
	ascii := []byte(label)
	for at, b := range ascii {
		ascii[at] = byte(visibleOrUnderscore(rune(b)))
	}
	return labels{text: label, ascii: string(ascii)}, nil
}

func visibleOrUnderscore(r rune) rune {
	if r < 0x21 || r > 0x7E {
		return '_'
	}
	return r
}
