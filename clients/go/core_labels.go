package ticketing

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

const (
	labelTail    = ";go/" + Version
	nameBytesMax = wire.LabelBytesMax - len(labelTail)
)

// fitName returns a name as it appears in the label: sanitised and, if it is too long, cut.
func fitName(name string) (text string, isCut bool) {
	for rest := name; rest != ""; {
		r, size := utf8.DecodeRuneInString(rest)
		if unicode.IsControl(r) || r == utf8.RuneError && size == 1 {
			r = '_'
		}
		text, rest = text+string(r), rest[size:]
		if len(text) > nameBytesMax {
			return strings.ToValidUTF8(text[:nameBytesMax-len("…")], "") + "…", true
		}
	}
	return text, false
}

// checkLabel validates the value of the test-only Label option.
func checkLabel(label string) error {
	if len(label) < wire.LabelBytesMin || len(label) > wire.LabelBytesMax || !wire.IsLabelText([]byte(label)) {
		return invalid("the label is %q: it must be %d to %d bytes of UTF-8 without control characters",
			label, wire.LabelBytesMin, wire.LabelBytesMax)
	}
	return nil
}
