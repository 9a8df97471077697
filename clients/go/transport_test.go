package ticketing

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// authority is a private certificate authority for tests.
type authority struct {
	t    *testing.T
	dir  string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	pool *x509.CertPool
	file string
}

func newAuthority(t *testing.T) *authority {
	t.Helper()
	a := &authority{t: t, dir: t.TempDir(), pool: x509.NewCertPool()}
	var err error
	a.key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "a private authority"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &a.key.PublicKey, a.key)
	must(t, err)
	a.cert, err = x509.ParseCertificate(der)
	must(t, err)
	a.pool.AddCert(a.cert)
	a.file = a.write("ca.pem", "CERTIFICATE", der)
	return a
}

func (a *authority) write(name, kind string, der []byte) string {
	path := filepath.Join(a.dir, name)
	must(a.t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
	return path
}

// sign issues a host or client certificate and returns the paths of the certificate and key files.
func (a *authority) sign(name string, notAfter time.Time) (certFile, keyFile string) {
	a.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(a.t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: name},
		NotBefore: time.Now().Add(-2 * time.Hour), NotAfter: notAfter, DNSNames: []string{name},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if address := net.ParseIP(name); address != nil {
		template.DNSNames, template.IPAddresses = nil, []net.IP{address}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, &key.PublicKey, a.key)
	must(a.t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	must(a.t, err)
	return a.write(name+".pem", "CERTIFICATE", der), a.write(name+".key", "PRIVATE KEY", private)
}

// expectAcquireAndRelease checks that the client can acquire and release a key.
func expectAcquireAndRelease(t *testing.T, c *Client) {
	t.Helper()
	ticket, err := c.Acquire(testContext(t), keyOf(t))
	must(t, err)
	must(t, ticket.Release(testContext(t)))
}

func TestTLSVerifiesTheAuthorityAndTheName(t *testing.T) {
	slow(t)
	ca := newAuthority(t)
	cert, key := ca.sign("127.0.0.1", time.Now().Add(time.Hour))
	s := startServer(t, nil, "--tls-cert", cert, "--tls-key", key)
	defer expectNoLeak(t)()
	c, err := Dial(testContext(t), s.url, ConnectFor(patience), TLS(&tls.Config{RootCAs: ca.pool}))
	must(t, err)
	defer c.Close()
	expectAcquireAndRelease(t, c)
	err = failingDial(t, s.url)
	expect(t, err, ErrConnection)
	var untrusted x509.UnknownAuthorityError // REQ-ERROR-CAUSE
	if !strings.Contains(err.Error(), "not trusted") || !errors.As(err, &untrusted) {
		t.Errorf("got error %v, want an untrusted certificate caused by x509.UnknownAuthorityError", err)
	}
	err = failingDial(t, s.url, TLS(&tls.Config{RootCAs: ca.pool, ServerName: "elsewhere"}))
	expect(t, err, ErrConnection)
	plain := "ticketing://" + s.ready["listen"]
	_, err = Dial(testContext(t), plain, TLS(&tls.Config{}))
	expect(t, err, ErrInvalidArgument)
	_, err = Dial(testContext(t), plain)
	expect(t, err, ErrConnection)
}

func TestTLSAcceptsAnUnderscoreInTheName(t *testing.T) {
	slow(t)
	ca := newAuthority(t)
	cert, key := ca.sign("lock_server", time.Now().Add(time.Hour))
	s := startServer(t, nil, "--tls-cert", cert, "--tls-key", key)
	onLoopback := option(func(o *dialOptions) error {
		o.lookUp = func(context.Context, string) ([]string, error) { return []string{"127.0.0.1"}, nil }
		return nil
	})
	url := strings.Replace(s.url, "127.0.0.1", "lock_server", 1)
	c, err := Dial(testContext(t), url, onLoopback, ConnectFor(patience), TLS(&tls.Config{RootCAs: ca.pool}))
	must(t, err)
	defer c.Close()
	expectAcquireAndRelease(t, c)
}

func TestTLSRejectsAnExpiredCertificate(t *testing.T) {
	ca := newAuthority(t)
	cert, key := ca.sign("127.0.0.1", time.Now().Add(-time.Hour))
	s := startServer(t, nil, "--tls-cert", cert, "--tls-key", key)
	err := failingDial(t, s.url, TLS(&tls.Config{RootCAs: ca.pool}))
	expect(t, err, ErrConnection)
	if !strings.Contains(err.Error(), "expired") {
		t.Errorf("got error %v, want an expired certificate", err)
	}
}

func TestMutualTLSNeedsAClientCertificate(t *testing.T) {
	ca := newAuthority(t)
	cert, key := ca.sign("127.0.0.1", time.Now().Add(time.Hour))
	s := startServer(t, nil, "--tls-cert", cert, "--tls-key", key, "--tls-client-ca", ca.file)
	own, err := tls.LoadX509KeyPair(ca.sign("client", time.Now().Add(time.Hour)))
	must(t, err)
	c := s.dial(TLS(&tls.Config{RootCAs: ca.pool, Certificates: []tls.Certificate{own}}))
	expectAcquireAndRelease(t, c)
	err = failingDial(t, s.url, TLS(&tls.Config{RootCAs: ca.pool}))
	expect(t, err, ErrConnection)
	if !strings.Contains(err.Error(), "give one in option TLS") {
		t.Errorf("got error %v, want the advice to give a client certificate", err)
	}
}

func TestDialConnectsByIPv6AddressAndHostName(t *testing.T) {
	s := startServer(t, nil, "--listen", "[::1]:0")
	expectAcquireAndRelease(t, s.dial())
	if !strings.HasPrefix(s.url, "ticketing://[::1]:") {
		t.Fatalf("server URL = %q, want the host [::1]", s.url)
	}
	s = sharedServer(t)
	_, port, err := net.SplitHostPort(s.ready["listen"])
	must(t, err)
	c, err := Dial(testContext(t), "ticketing://localhost:"+port, ConnectFor(patience))
	must(t, err)
	defer c.Close()
	expectAcquireAndRelease(t, c)
	_, err = dialResolving(t, "ticketing://unknown", func(_ context.Context, host string) ([]string, error) {
		return nil, &net.DNSError{Name: host, Err: "no such host"}
	})
	expect(t, err, ErrConnection)
	expectText(t, err, "does not resolve")
}

// socketPath returns a path for a Unix socket outside TMPDIR, which may be too long for one.
func socketPath(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/tmp", "ticketing-go")
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return filepath.Join(dir, "s")
}

func TestDialConnectsToAUnixSocket(t *testing.T) {
	path := socketPath(t)
	s := startServer(t, nil, "--listen", "unix:"+path, "--http-listen", "127.0.0.1:0")
	c, err := Dial(testContext(t), "ticketing+unix://"+path, ConnectFor(patience))
	must(t, err)
	defer c.Close()
	expectAcquireAndRelease(t, c)
	_, err = Dial(testContext(t), "ticketing+unix:///no/such/socket")
	expect(t, err, ErrConnection)
	if !strings.Contains(err.Error(), "no such socket") || s.url == "" {
		t.Errorf("got error %v, want it to say that there is no such socket", err)
	}
}

func TestSettingsAreReadFromTheEnvironment(t *testing.T) {
	s := startServer(t, []string{"TICKETING_SECRET=a long enough secret"})
	t.Setenv("TICKETING_URL", s.url)
	t.Setenv("TICKETING_SECRET", "a long enough secret")
	t.Setenv("TICKETING_NAME", "from the environment")
	c, err := Dial(context.Background(), "", ConnectFor(patience))
	must(t, err)
	defer c.Close()
	expectAcquireAndRelease(t, c)
	if label := c.driver.core.settings.label; label != "from the environment;go/"+Version {
		t.Errorf("label = %q, want the name from TICKETING_NAME and the version", label)
	}
	err = failingDial(t, "", Secret("wrong"))
	expect(t, err, ErrAuth)
}

func TestIdentityOptionsAreApplied(t *testing.T) {
	s := sharedServer(t)
	c := s.dial(Name("worker 7"), ClientID(7), Seed([16]byte{1}), Fingerprint(make([]byte, 32)))
	settings := c.driver.core.settings
	if settings.label != "worker 7;go/"+Version || settings.clientID != 7 || settings.seed[0] != 1 {
		t.Errorf("got settings %+v, want the given name, client id and seed", settings)
	}
	other := s.dial(Label("whole")).driver.core.settings
	if other.label != "whole" || other.clientID == 7 || string(other.seed) == string(settings.seed) {
		t.Errorf("got settings %+v, want the given label, and a new client id and seed", other)
	}
	err := failingDial(t, s.url, Fingerprint([]byte(strings.Repeat("f", 32))))
	expect(t, err, ErrAuth)
}
