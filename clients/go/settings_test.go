package ticketing

import (
	"context"
	"crypto/tls"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

func expectText(t *testing.T, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) {
		t.Fatalf("%v does not say %q", err, part)
	}
}

// REQ-URL-SPACE
func TestWhiteSpaceAroundEndpointsIsIgnored(t *testing.T) {
	to, err := parseURL(" ticketing://10.0.0.1 ,\t10.0.0.2\r\n")
	if err != nil || !slices.Equal(to.endpoints, []endpoint{hostA, hostB}) {
		t.Fatalf("parseURL() = %v, %v, want endpoints %v and %v", to, err, hostA, hostB)
	}
	for rest, part := range map[string]string{"a b": "white space", "a,": "is empty", "::1": "brackets"} {
		_, err = parseURL("ticketing://" + rest)
		expectText(t, err, part)
	}
}

// REQ-URL-SECRET REQ-URL-EMPTY REQ-ERROR-NOSECRET
func TestTheSecretOptionOverridesTheVariableAndTheFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "secret")
	must(t, os.WriteFile(file, []byte("# A note.\nblue 0123456789abcdef\n"), 0o600))
	s := startServer(t, nil, "--secret-file", file)
	expectText(t, failingDial(t, s.url), "no secret is set")
	t.Setenv("TICKETING_SECRET", "")
	t.Setenv("TICKETING_SECRET_FILE", file+"\n")
	expectAcquireAndRelease(t, s.dial())
	t.Setenv("TICKETING_SECRET", "0123456789abcdef ")
	expectText(t, failingDial(t, s.url), "came from TICKETING_SECRET,")
	expectAcquireAndRelease(t, s.dial(Secret("0123456789abcdef")))
}

// REQ-TLS-MISSING REQ-TLS-VARIABLES
func TestAMissingFileIsNamed(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing")
	for _, name := range []string{"SECRET", "CA", "CLIENT_CERT"} {
		t.Setenv("TICKETING_"+name+"_FILE", missing)
		_, err := NewClient("ticketings://unused")
		expect(t, err, ErrInvalidArgument)
		expect(t, err, fs.ErrNotExist)
		expectText(t, err, missing)
		t.Setenv("TICKETING_"+name+"_FILE", " ")
	}
	t.Setenv("TICKETING_CA_FILE", missing)
	expectAcquireAndRelease(t, sharedServer(t).dial())
}

// REQ-TLS-REREAD REQ-TLS-VERIFY REQ-CONNECT-LAZY
func TestTLSFilesAreReadForEachConnection(t *testing.T) {
	ca, old := newAuthority(t), newAuthority(t)
	cert, key := ca.sign("127.0.0.1", time.Now().Add(time.Hour))
	s := startServer(t, nil, "--tls-cert", cert, "--tls-key", key, "--tls-client-ca", ca.file)
	cert, key = ca.sign("client", time.Now().Add(time.Hour))
	t.Setenv("TICKETING_CA_FILE", old.file)
	t.Setenv("TICKETING_CLIENT_CERT_FILE", cert)
	t.Setenv("TICKETING_CLIENT_KEY_FILE", key)
	expectAcquireAndRelease(t, s.dial(TLS(&tls.Config{RootCAs: ca.pool})))
	elsewhere := strings.Replace(s.url, "127.0.0.1", "localhost", 1)
	expectText(t, failingDial(t, elsewhere, TLS(&tls.Config{}), TLSFiles(ca.file, "", "")), "not trusted")

	lines := &safeBuffer{}
	c, err := NewClient(s.url, Logger(lines.logger()))
	must(t, err)
	defer c.Close()
	_, err = c.Acquire(testContext(t), "k", WaitTimeout(time.Millisecond))
	expect(t, err, ErrTimeout)
	s.eventually("the old file fails", func() bool { return lines.has("not trusted") })
	must(t, os.Rename(ca.file, old.file))
	expectAcquireAndRelease(t, c)
}

// REQ-CONNECT-LAZY
func TestALazyClientStartsBeforeItsServer(t *testing.T) {
	r := newRelay(t, "")
	c, err := NewClient(r.url)
	must(t, err)
	defer c.Close()
	_, err = c.Acquire(testContext(t), keyOf(t), WaitTimeout(time.Millisecond))
	expect(t, err, ErrTimeout)
	r.leadTo(sharedServer(t).ready["listen"])
	expectAcquireAndRelease(t, c)
	_, err = NewClient(r.url, ConnectFor(time.Second))
	expect(t, err, ErrInvalidArgument)
}

// dialResolving opens a client that gets its addresses from lookUp.
func dialResolving(t *testing.T, url string, lookUp func(context.Context, string) ([]string, error)) (*Client, error) {
	return Dial(testContext(t), url, option(func(o *dialOptions) error { o.lookUp = lookUp; return nil }))
}

// REQ-CONNECT-ADDRESSES: the first address refuses, and the second accepts but never greets.
func TestEveryAddressOfANameIsTried(t *testing.T) {
	_, port, err := net.SplitHostPort(sharedServer(t).ready["listen"])
	must(t, err)
	frozen, err := net.Listen("tcp", "127.0.0.2:"+port)
	if err != nil {
		t.Skip("this system has only one loopback address")
	}
	defer frozen.Close()
	c, err := dialResolving(t, "ticketing://nodes:"+port, func(context.Context, string) ([]string, error) {
		return []string{"127.0.0.3", "127.0.0.2", "127.0.0.1"}, nil
	})
	must(t, err)
	defer c.Close()
	expectAcquireAndRelease(t, c)
}

// REQ-URL-RESOLVE REQ-CONNECT-ADDRESSES
func TestResolvingHasItsOwnLimitAndALostAddressComesLast(t *testing.T) {
	r := newRig(t, func(s *coreSettings) { s.endpoints = []endpoint{{host: "nodes", port: 1}} })
	r.pass(9 * time.Second)
	r.resolved("10.0.0.1", "10.0.0.2")
	r.pass(time.Second)
	r.welcome(wire.RoleStandalone, "")
	r.succeeded(r.opened)
	r.loseConnection()
	r.resolved("10.0.0.2", "10.0.0.1")
	if !slices.Equal(r.addresses, []string{"", "10.0.0.1", "10.0.0.2", "", "10.0.0.1"}) {
		t.Fatalf("got addresses %q, want a lookup, 10.0.0.1, 10.0.0.2, a lookup and 10.0.0.1", r.addresses)
	}
}

// REQ-CONNECT-EXTRA REQ-CONNECT-SILENT
func TestReachingAFollowerAddsThirtyRoundsThatSkipASilentLeader(t *testing.T) {
	r := newRig(t)
	r.welcome(wire.RoleFollower, leader.String())
	r.pass(3 * time.Second)
	for range 30 {
		r.waits(r.opened)
		r.pass(50 * time.Millisecond)
		r.welcome(wire.RoleFollower, leader.String())
	}
	expectText(t, r.outcome(r.opened).err, leader.String()+": no greeting")
	if len(r.connects) != 32 {
		t.Fatalf("got %d attempts, want 32", len(r.connects))
	}
}

// REQ-URL-UNSET
func TestAFailureAtTheDefaultAddressSaysThatTheURLIsUnset(t *testing.T) {
	const hint = "; TICKETING_URL is unset, so the client tried the default address"
	unset := func(s *coreSettings) { s.isURLUnset = true }
	for _, fail := range []func(*rig){(*rig).loseConnection, (*rig).refuse} {
		r := newRig(t, unset)
		fail(r)
		if err := r.outcome(r.opened).err; !strings.HasSuffix(err.Error(), hint) {
			t.Errorf("got error %q, want it to end with %q", err, hint)
		}
	}

	lazy := newRig(t, unset)
	lazy.core.opening = nil
	_, c := lazy.inspect("k")
	lazy.pass(10 * time.Second)
	lazy.failedSaying(c, ErrConnection, hint)

	served := readyRig(t, unset)
	served.loseConnection()
	_, c = served.inspect("k")
	served.pass(10 * time.Second)
	if err := served.outcome(c).err; strings.Contains(err.Error(), hint) {
		t.Errorf("got error %q from a client that was connected", err)
	}
}

func TestTheURLIsUnsetOnlyWithoutTheArgumentAndTheVariable(t *testing.T) {
	for _, urls := range [][2]string{{"", " "}, {"ticketing://unused", ""}, {"", "ticketing://unused"}} {
		t.Setenv("TICKETING_URL", urls[1])
		c, err := NewClient(urls[0]) // It never connects.
		must(t, err)
		if got, want := c.driver.core.settings.isURLUnset, urls[1] == " "; got != want {
			t.Errorf("argument and variable %q: got unset = %t, want %t", urls, got, want)
		}
		c.Close()
	}
}

// REQ-URL-PREFIXVARIABLE
func TestAKeyPrefixVariableThatDiffersIsLogged(t *testing.T) {
	for _, c := range []struct{ variable, prefix, want string }{
		{"", "a/", ""},
		{"staging/", "staging/", ""},
		{"staging/", "", ""},
		{"staging/", "a/", `TICKETING_KEY_PREFIX is \"staging/\", but this client's key prefix is \"a/\"`},
		{"a/ ", "a/", "so pass its value as KeyPrefix"},
	} {
		t.Setenv("TICKETING_KEY_PREFIX", c.variable)
		lines := &safeBuffer{}
		client, err := NewClient("ticketing://unused", KeyPrefix(c.prefix), Logger(lines.logger()))
		must(t, err)
		client.driver.log.drain(patience)
		client.Close()
		if !lines.has(c.want) || lines.has("level=WARN") != (c.want != "") {
			t.Errorf("%+v: got log %q", c, lines.text.String())
		}
	}
}

// REQ-URL-PREFIXVARIABLE
func TestALazyClientNeedsAPrefixIfTheVariableIsSet(t *testing.T) {
	t.Setenv("TICKETING_KEY_PREFIX", "staging/")
	_, err := NewClient("ticketing://unused")
	expect(t, err, ErrInvalidArgument)
}

// REQ-BYTES-CUTNAME
func TestACutNameIsLoggedUnlessALabelReplacesIt(t *testing.T) {
	t.Setenv("TICKETING_NAME", strings.Repeat("n", 64))
	for _, options := range [][]Option{nil, {Label("l")}, {Name("")}} {
		lines := &safeBuffer{}
		client, err := NewClient("ticketing://unused", append(options, Logger(lines.logger()))...)
		must(t, err)
		client.driver.log.drain(patience)
		client.Close()
		if lines.has("is too long") != (options == nil) {
			t.Errorf("with %d options: got log %q", len(options), lines.String())
		}
	}
}
