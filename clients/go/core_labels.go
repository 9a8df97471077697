package ticketing

import (
	"unicode"
	"unicode/utf8"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// makeLabel builds a client's label from its name (sanitised and truncated to fit), the language
// and the library version.
func makeLabel(name string) string {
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
	return string(text) + tail
}

// checkLabel validates the value of the test-only Label option.
func checkLabel(label string) error {
	if len(label) < wire.LabelBytesMin || len(label) > wire.LabelBytesMax || !wire.IsLabelText([]byte(label)) {
		return invalid("the label is %q: it must be %d to %d bytes of UTF-8 without control characters",
			label, wire.LabelBytesMin, wire.LabelBytesMax)
	}
	return nil
}
