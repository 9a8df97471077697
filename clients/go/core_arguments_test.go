package ticketing

import (
	"errors"
	"go/parser"
	"go/token"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

func TestKeysArePrefixedAndCheckedForLength(t *testing.T) {
	for _, try := range []struct{ key, prefix, sent string }{
		{"", "", ""},
		{"", "p", ""},
		{strings.Repeat("k", 129), "", ""},
		{strings.Repeat("k", 128), "p", ""},
		{"\x00\xff", "", "\x00\xff"},
		{strings.Repeat("k", 127), "p", "p" + strings.Repeat("k", 127)},
	} {
		sent, err := wireKey(try.key, try.prefix)
		if sent != try.sent || errors.Is(err, ErrInvalidArgument) != (try.sent == "") {
			t.Errorf("wireKey(%q, %q) = %q, %v, want %q (ErrInvalidArgument if empty)", try.key, try.prefix, sent, err, try.sent)
		}
	}
}

func TestSetsAreSortedDeduplicatedAndLimited(t *testing.T) {
	given := []string{"b", "\xff", "a", "b"}
	sent, shown, err := wireSet(given, "p")
	if err != nil || !slices.Equal(sent, []string{"pa", "pb", "p\xff"}) || !slices.Equal(shown, []string{"a", "b", "\xff"}) {
		t.Errorf("wireSet() = %q, %q, %v, want three sorted keys with and without the prefix", sent, shown, err)
	}
	if !slices.Equal(given, []string{"b", "\xff", "a", "b"}) {
		t.Error("the caller's slice was changed")
	}
	many := make([]string, 17)
	for at := range many {
		many[at] = string(rune('a' + at))
	}
	for _, keys := range [][]string{nil, many, {"a", ""}} {
		if _, _, err := wireSet(keys, ""); !errors.Is(err, ErrInvalidArgument) {
			t.Errorf("wireSet(%q): got error %v, want ErrInvalidArgument", keys, err)
		}
	}
	if sent, _, err := wireSet(many[:16], ""); err != nil || len(sent) != 16 {
		t.Errorf("got %d keys and error %v, want 16 and nil", len(sent), err)
	}
}

// REQ-ARGS-ROUND: durations are rounded up to whole milliseconds.
func TestDurationsAreRoundedUpAndRangeChecked(t *testing.T) {
	for value, ms := range map[time.Duration]uint32{
		1: 1, time.Millisecond: 1, time.Millisecond + 1: 2, wire.WaitMsMax * time.Millisecond: wire.WaitMsMax, 0: 0,
	} {
		if got, err := wholeMs("x", value); got != ms || err != nil {
			t.Errorf("wholeMs(%v) = %d, %v, want %d, nil", value, got, err, ms)
		}
	}
	for _, value := range []time.Duration{-1, wire.WaitMsMax*time.Millisecond + 1} {
		if _, err := wholeMs("x", value); !errors.Is(err, ErrInvalidArgument) {
			t.Errorf("wholeMs(%v): got error %v, want ErrInvalidArgument", value, err)
		}
	}
	if _, err := leaseMs(0); !errors.Is(err, ErrInvalidArgument) {
		t.Errorf("leaseMs(0): got error %v, want ErrInvalidArgument", err)
	}
}

func TestReferencesRoundTripAndInvalidOnesAreRejected(t *testing.T) {
	for _, key := range []string{"k", "a/b c", "\x00\xff%", strings.Repeat("-._~", 32)} {
		token, got, err := parseReference(formatReference(1<<64-1, key))
		if token != 1<<64-1 || got != key || err != nil {
			t.Errorf("parseReference() = %d, %q, %v, want the largest token, %q, nil", token, got, err, key)
		}
	}
	for _, bad := range []string{
		"", "1", "1:", ":k", "0:k", "+1:k", "18446744073709551616:k", "1:a b", "1:%4", "1:%zz", "1:%+1", "x:k",
		"1:" + strings.Repeat("k", 129),
	} {
		if _, _, err := parseReference(bad); !errors.Is(err, ErrInvalidArgument) {
			t.Errorf("%q was accepted, want an error", bad)
		}
	}
}

func TestURLsAreParsedAndInvalidOnesRejected(t *testing.T) {
	v6 := endpoint{host: "::1", port: 7}
	for text, want := range map[string][]endpoint{
		"ticketing://10.0.0.1":                     {hostA},
		"TICKETING://10.0.0.1:5225,10.0.0.2:5225/": {hostA, hostB},
		"ticketing://10.0.0.1,10.0.0.1:5225":       {hostA},
		"ticketings://[::1]:7":                     {v6},
		"ticketing://[::1]":                        {{host: "::1", port: 5225}},
		"ticketing+unix:///run/t%20x.sock":         {{path: "/run/t x.sock"}},
	} {
		got, err := parseURL(text)
		if err != nil || !slices.Equal(got.endpoints, want) || got.tls != strings.HasPrefix(text, "ticketings:") {
			t.Errorf("parseURL(%q) = %+v, %v, want endpoints %v, with TLS only for ticketings", text, got, err, want)
		}
	}
	for _, bad := range []string{
		"", "10.0.0.1", "http://x", "ticketing://", "ticketing://a:0", "ticketing://a:65536", "ticketing://a:x",
		"ticketing://a/b", "ticketing://a?b", "ticketing://[::1", "ticketing://[1.2.3.4]:5", "ticketing://[::1]5",
		"ticketing://::1", "ticketing://a,,b", "ticketing://a b", "ticketing+unix://x", "ticketing+unix:///",
		"ticketing+unix:///%00", "ticketing+unix:///%zz", "ticketing://a:+1",
	} {
		if got, err := parseURL(bad); !errors.Is(err, ErrInvalidArgument) {
			t.Errorf("parseURL(%q) = %v, %v, want ErrInvalidArgument", bad, got, err)
		}
	}
	if v6.String() != "[::1]:7" || (endpoint{path: "/s"}).String() != "unix:/s" {
		t.Errorf("got %v and %v, want [::1]:7 and unix:/s", v6, endpoint{path: "/s"})
	}
}

// REQ-ERROR-PASSWORD: if a URL contains a password, error messages never reveal it, even if the URL
// is not a Ticketing URL.
func TestErrorsAboutURLsHideThePassword(t *testing.T) {
	for _, text := range []string{
		"ticketing://user:hidden@a", "ticketing://a/?secret=hidden", "ticketing://a#hidden", "ticketing://a/hidden",
		"ticketing://a:hidden", "ticketing://a:1,:hidden", "ticketing://a;password=hidden", "redis://:hidden@a:6379/0",
		"postgres://user:hid/den@a", "user:hidden@tcp(a:3306)/db", "host=a password=hidden", "a:hidden",
		"jdbc:sqlserver://a;password=hidden", "jdbc:oracle:thin:user/hidden@//a:1521/x", "hidden@a://b",
		"ticketing+unix://user:hidden@a/s", "ticketing+unix:///s?secret=hidden",
	} {
		if _, err := parseURL(text); !errors.Is(err, ErrInvalidArgument) || strings.Contains(err.Error(), "hid") {
			t.Errorf("parseURL(%q): got error %v, want ErrInvalidArgument without the password", text, err)
		}
	}
	if _, err := parseURL("redis://a"); err == nil || !strings.Contains(err.Error(), "begins with redis://") {
		t.Errorf("got error %v, want it to name the scheme redis://", err)
	}
}

func TestLabelsAreSanitisedAndTruncated(t *testing.T) {
	room := wire.LabelBytesMax - len(";go/"+Version)
	n := strings.Repeat("n", room-1)
	for name, want := range map[string]string{
		"my höst:1":               "my höst:1",
		"a\t\x7f\u0085\xff\uFFFD": "a____\uFFFD",
		n + "n":                   n + "n",
		n + "nn":                  n[2:] + "…",
		n[3:] + "請nn":             n[3:] + "…",
	} {
		if got, isCut := fitName(name); got != want || isCut != strings.HasSuffix(want, "…") {
			t.Errorf("fitName(%q) = %q, %t, want %q", name, got, isCut, want)
		}
	}
	must(t, checkLabel("ä b"))
	for _, bad := range []string{"", "a\n", "\u009f", "\xc3", strings.Repeat("l", 65)} {
		if err := checkLabel(bad); !errors.Is(err, ErrInvalidArgument) {
			t.Errorf("checkLabel(%q): got error %v, want ErrInvalidArgument", bad, err)
		}
	}
}

func TestInvalidSecretsAreRejectedWithoutBeingShown(t *testing.T) {
	for _, bad := range []string{"a\n", "a\x00", strings.Repeat("s", 1025)} {
		if err := checkSecret(bad); err == nil || strings.Contains(err.Error(), bad) {
			t.Errorf("checkSecret(%q) = %v, want an error that hides the secret", bad, err)
		}
	}
	if err := checkSecret(strings.Repeat("s", 1024)); err != nil {
		t.Error(err)
	}
}

// The core uses no clocks, sockets, sources of randomness or goroutines.
func TestCoreUsesNoClocksSocketsOrGoroutines(t *testing.T) {
	entries, err := os.ReadDir(".")
	if err != nil {
		t.Fatal(err)
	}
	checked := 0
	for _, entry := range entries {
		name := entry.Name()
		if !strings.HasPrefix(name, "core") || strings.HasSuffix(name, "_test.go") {
			continue
		}
		checked++
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}
		for _, imported := range parsed.Imports {
			path := strings.Trim(imported.Path.Value, `"`)
			if slices.Contains([]string{"net", "os", "io", "sync", "context", "crypto/rand", "math/rand", "crypto/tls"}, path) {
				t.Errorf("%s imports %s", name, path)
			}
		}
		for _, banned := range []string{"time.Now", "time.Since", "clockNs", "\tgo ", "time.After"} {
			if strings.Contains(string(text), banned) {
				t.Errorf("%s has %q", name, banned)
			}
		}
	}
	if checked < 10 {
		t.Errorf("only %d files", checked)
	}
}
