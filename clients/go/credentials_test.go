//go:build unix

package ticketing

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// reconnect cuts a client's connection, and waits until a new one works.
func reconnect(t *testing.T, c *Client) {
	t.Helper()
	c.driver.do(func(c *core, nowNs int64) { c.handleLinkEvent(c.link.dropConnection("cut", nowNs), nowNs) })
	must(t, c.Ping(testContext(t)))
}

func contentOf(t *testing.T, path string) []byte {
	content, err := os.ReadFile(path)
	must(t, err)
	return content
}

// REQ-TLS-REREAD
func TestTheLastGoodTLSKeyIsUsedIfItsFileBecomesUnusable(t *testing.T) {
	ca := newAuthority(t)
	cert, otherKey := ca.sign("127.0.0.1", time.Now().Add(time.Hour))
	s := startServer(t, nil, "--tls-cert", cert, "--tls-key", otherKey, "--tls-client-ca", ca.file)
	cert, key := ca.sign("client", time.Now().Add(time.Hour))
	good, lines := contentOf(t, key), &safeBuffer{}
	t.Chdir(ca.dir)
	c := s.dial(TLSFiles("ca.pem", cert, "client.key"), Logger(lines.logger()))
	t.Chdir(t.TempDir())
	for at, bad := range [][]byte{nil, []byte("rubbish"), contentOf(t, otherKey)} {
		must(t, os.Remove(key))
		if bad != nil {
			must(t, os.WriteFile(key, bad, 0o600))
		}
		reconnect(t, c)
		reconnect(t, c)
		must(t, os.WriteFile(key, good, 0o600))
		reconnect(t, c)
		c.driver.log.drain(patience)
		if text := lines.String(); strings.Count(text, "WARN") != at+1 || strings.Count(text, key) != at+1 {
			t.Fatalf("got log %q, want %d warnings that name %s", text, at+1, key)
		}
	}
}

// REQ-URL-SECRETAGAIN REQ-TLS-REREAD: a second attempt to open a pipe would wait for ever.
func TestAPipeIsReadOnlyOnce(t *testing.T) {
	pipe := func(content []byte) string {
		path := filepath.Join(t.TempDir(), "pipe")
		must(t, syscall.Mkfifo(path, 0o600))
		go os.WriteFile(path, content, 0o600)
		return path
	}
	ca := newAuthority(t)
	cert, key := ca.sign("127.0.0.1", time.Now().Add(time.Hour))
	s := startServer(t, []string{"TICKETING_SECRET=0123456789abcdef"}, "--tls-cert", cert, "--tls-key", key, "--tls-client-ca", ca.file)
	t.Setenv("TICKETING_SECRET_FILE", pipe([]byte("0123456789abcdef")))
	both := pipe(append(contentOf(t, cert), contentOf(t, key)...))
	reconnect(t, s.dial(TLSFiles(pipe(contentOf(t, ca.file)), both, "")))
}

func TestTheErrorForATrustedCertificateNamesTheFormat(t *testing.T) {
	ca := newAuthority(t)
	cert, key := ca.sign("client", time.Now().Add(time.Hour))
	trusted := filepath.Join(t.TempDir(), "trusted.pem")
	text := strings.ReplaceAll(string(contentOf(t, cert)), " CERTIFICATE-", " TRUSTED CERTIFICATE-")
	must(t, os.WriteFile(trusted, []byte(text), 0o600))
	for _, files := range []Option{TLSFiles(trusted, "", ""), TLSFiles(ca.file, trusted, key)} {
		_, err := NewClient("ticketings://unused", files)
		expect(t, err, ErrInvalidArgument)
		if !strings.Contains(err.Error(), trusted+" can't be used: it has TRUSTED CERTIFICATE blocks") {
			t.Errorf("got error %q", err)
		}
	}
}
