package ticketing

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// Arguments are validated before anything is sent. Each error message explains what is wrong with
// the value and says which values are allowed.

// wireKey validates a key and returns its wire form, including the prefix.
func wireKey(key, prefix string) (string, error) {
	if key == "" {
		return "", invalid("the key is empty: it must have 1 to %d bytes", wire.KeyBytesMax)
	}
	if length := len(prefix) + len(key); length > wire.KeyBytesMax {
		counted := ""
		if prefix != "" {
			counted = " with its prefix"
		}
		return "", invalid("the key has %d bytes%s: the limit is %d", length, counted, wire.KeyBytesMax)
	}
	return prefix + key, nil
}

// wireSet deduplicates a set's keys and sorts them bytewise. It returns two lists: sent holds the
// keys with the client's prefix, and shown holds them without it.
func wireSet(keys []string, prefix string) (sent, shown []string, err error) {
	if len(keys) == 1 { // The usual case needs only one allocation.
		key, err := wireKey(keys[0], prefix)
		both := []string{key, keys[0]}
		return both[:1:1], both[1:], err
	}
	shown = slices.Clone(keys)
	slices.Sort(shown)
	shown = slices.Compact(shown)
	if len(shown) < 1 || len(shown) > wire.SetKeysMax {
		return nil, nil, invalid("the set has %d different keys: it must have 1 to %d", len(shown), wire.SetKeysMax)
	}
	sent = make([]string, len(shown))
	for at, key := range shown {
		if sent[at], err = wireKey(key, prefix); err != nil {
			return nil, nil, err
		}
	}
	return sent, shown, nil
}

func checkPrefix(prefix string) error {
	if len(prefix) >= wire.KeyBytesMax {
		return invalid("the key prefix has %d bytes: the limit is %d, to leave room for a key",
			len(prefix), wire.KeyBytesMax-1)
	}
	return nil
}

// wholeMs converts a duration to milliseconds, rounding up.
func wholeMs(name string, value time.Duration) (uint32, error) {
	if value < 0 {
		return 0, invalid("%s must not be negative (got %v)", name, value)
	}
	if value > wire.WaitMsMax*time.Millisecond {
		return 0, invalid("%s is %v: the limit is %v", name, value, wire.WaitMsMax*time.Millisecond)
	}
	return uint32((value + time.Millisecond - 1) / time.Millisecond), nil
}

// timeoutMs is like wholeMs, but accepts the largest duration, which means "no limit".
func timeoutMs(name string, value time.Duration) (uint32, error) {
	if value == math.MaxInt64 {
		return wire.WaitMsForever, nil
	}
	return wholeMs(name, value)
}

func leaseMs(value time.Duration) (uint32, error) {
	ms, err := wholeMs("the lease", value)
	if err == nil && ms == 0 {
		err = invalid("the lease must be greater than 0")
	}
	return ms, err
}

const upperHex = "0123456789ABCDEF"

// formatReference builds the reference that HandOver returns. It consists of the ticket's token and
// first key, including the key prefix.
func formatReference(token uint64, key string) string {
	var b strings.Builder
	b.WriteString(strconv.FormatUint(token, 10))
	b.WriteByte(':')
	for at := range len(key) {
		c := key[at]
		if isUnreserved(c) {
			b.WriteByte(c)
		} else {
			b.Write([]byte{'%', upperHex[c>>4], upperHex[c&15]})
		}
	}
	return b.String()
}

func isUnreserved(c byte) bool {
	return 'A' <= c && c <= 'Z' || 'a' <= c && c <= 'z' || '0' <= c && c <= '9' ||
		strings.IndexByte("-._~", c) >= 0
}

// parseReference splits a ticket reference into its token and key.
func parseReference(reference string) (uint64, string, error) {
	digits, escaped, _ := strings.Cut(reference, ":")
	token, err := strconv.ParseUint(digits, 10, 64)
	key, ok := unescape(escaped)
	if err != nil || token == 0 || !ok || key == "" || len(key) > wire.KeyBytesMax {
		return 0, "", invalid("the reference %q did not come from HandOver: <token>:<key>", reference)
	}
	return token, key, nil
}

func unescape(text string) (string, bool) {
	var b strings.Builder
	for at := 0; at < len(text); at++ {
		switch c := text[at]; {
		case isUnreserved(c):
			b.WriteByte(c)
		case c == '%' && at+2 < len(text):
			value, err := strconv.ParseUint(text[at+1:at+3], 16, 8)
			if err != nil {
				return "", false
			}
			b.WriteByte(byte(value))
			at += 2
		default:
			return "", false
		}
	}
	return b.String(), true
}

// checkSecret validates a secret. The error message never includes the secret.
func checkSecret(secret string) error {
	if len(secret) > wire.SecretBytesMax {
		return invalid("the secret has %d bytes: the limit is %d", len(secret), wire.SecretBytesMax)
	}
	if strings.ContainsAny(secret, "\x00\r\n") {
		return invalid("the secret contains a NUL or a line break")
	}
	return nil
}

// sanitised makes untrusted text safe to display by replacing everything except printable ASCII
// with `?`.
func sanitised(text string) string {
	data := []byte(text)
	for at, c := range data {
		if c < 0x20 || c > 0x7E {
			data[at] = '?'
		}
	}
	return string(data)
}

// quoted formats keys for use in a message.
func quoted(keys []string) string {
	parts := make([]string, len(keys))
	for at, key := range keys {
		parts[at] = strconv.Quote(key)
	}
	return strings.Join(parts, ", ")
}
