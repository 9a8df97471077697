package ticketing

import (
	"encoding/hex"
	"encoding/json"
	"log/slog"
	"strconv"
	"unicode/utf8"
)

// How events appear in JSON and in log/slog. A token is a string, because
// JavaScript and jq round a number of that size. A duration is a number of nanoseconds in JSON.

func tokenAttr(token uint64) slog.Attr { return slog.String("Token", strconv.FormatUint(token, 10)) }

func keysAttr(keys []string) slog.Attr {
	texts := make([]string, len(keys))
	for at, key := range keys {
		texts[at] = keyText(key)
	}
	return slog.Any("Keys", texts)
}

// keyText returns a key, in hexadecimal unless it is UTF-8.
func keyText(key string) string {
	if utf8.ValidString(key) {
		return key
	}
	return hex.EncodeToString([]byte(key))
}

func eventValue(e Event, fields ...slog.Attr) slog.Value {
	return slog.GroupValue(append([]slog.Attr{slog.String("Kind", e.EventKind())}, fields...)...)
}

func marshalGroup(group slog.Value) ([]byte, error) {
	fields := make(map[string]any)
	for _, attr := range group.Group() {
		fields[attr.Key] = attr.Value.Any()
	}
	return json.Marshal(fields)
}

// LogValue returns the event's kind and fields.
func (e Granted) LogValue() slog.Value {
	return eventValue(e, keysAttr(e.Keys), tokenAttr(e.Token), slog.Duration("Waited", e.Waited))
}

// LogValue returns the event's kind and fields.
func (e TimedOut) LogValue() slog.Value {
	return eventValue(e, keysAttr(e.Keys), slog.Duration("Waited", e.Waited))
}

// LogValue returns the event's kind and fields.
func (e Released) LogValue() slog.Value {
	return eventValue(e, keysAttr(e.Keys), tokenAttr(e.Token), slog.Duration("Held", e.Held))
}

// LogValue returns the event's kind and fields.
func (e Extended) LogValue() slog.Value {
	return eventValue(e, keysAttr(e.Keys), tokenAttr(e.Token), slog.Duration("Remaining", e.Remaining))
}

// LogValue returns the event's kind and fields.
func (e Lost) LogValue() slog.Value {
	return eventValue(e, keysAttr(e.Keys), tokenAttr(e.Token), slog.String("Reason", string(e.Reason)))
}

// LogValue returns the event's kind and fields.
func (e Connected) LogValue() slog.Value { return eventValue(e, slog.String("Address", e.Address)) }

// LogValue returns the event's kind and fields.
func (e Disconnected) LogValue() slog.Value {
	return eventValue(e, slog.String("Address", e.Address), slog.String("Reason", e.Reason))
}

// MarshalJSON returns the fields of LogValue.
func (e Granted) MarshalJSON() ([]byte, error) { return marshalGroup(e.LogValue()) }

// MarshalJSON returns the fields of LogValue.
func (e TimedOut) MarshalJSON() ([]byte, error) { return marshalGroup(e.LogValue()) }

// MarshalJSON returns the fields of LogValue.
func (e Released) MarshalJSON() ([]byte, error) { return marshalGroup(e.LogValue()) }

// MarshalJSON returns the fields of LogValue.
func (e Extended) MarshalJSON() ([]byte, error) { return marshalGroup(e.LogValue()) }

// MarshalJSON returns the fields of LogValue.
func (e Lost) MarshalJSON() ([]byte, error) { return marshalGroup(e.LogValue()) }

// MarshalJSON returns the fields of LogValue.
func (e Connected) MarshalJSON() ([]byte, error) { return marshalGroup(e.LogValue()) }

// MarshalJSON returns the fields of LogValue.
func (e Disconnected) MarshalJSON() ([]byte, error) { return marshalGroup(e.LogValue()) }
