package ticketing

import (
	"context"
	"crypto/tls"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestDialLogsTheFailureThatItsContextHides(t *testing.T) {
	cert, key := newAuthority(t).sign("127.0.0.1", time.Now().Add(time.Hour))
	s := startServer(t, nil, "--tls-cert", cert, "--tls-key", key)
	first := strings.Replace(s.url, "127.0.0.1", "first", 1)
	for _, url := range []string{first, first + ",second"} { // With two endpoints, the first round never ends.
		// On a slow machine, an attempt can time out before the certificate arrives.
		s.eventually("the log names the certificate", func() bool {
			lines := cancelSecondAttempt(t, url)
			s.eventually("a warning is logged for "+url, func() bool { return lines.has("level=WARN") })
			return lines.has("certificate is not trusted")
		})
	}
}

// cancelSecondAttempt ends Dial's context during the second lookup of a name, and returns the log.
func cancelSecondAttempt(t *testing.T, url string) *safeBuffer {
	ctx, cancel := context.WithCancel(testContext(t))
	defer cancel()
	var lookups atomic.Int32
	resolver := option(func(o *dialOptions) error {
		o.lookUp = func(lookUp context.Context, _ string) ([]string, error) {
			if lookups.Add(1) > 1 {
				cancel()
				<-lookUp.Done()
			}
			return []string{"127.0.0.1"}, lookUp.Err()
		}
		return nil
	})
	lines := &safeBuffer{}
	_, err := Dial(ctx, url, resolver, ConnectFor(patience), TLS(&tls.Config{ServerName: "127.0.0.1"}), Logger(lines.logger()))
	if err != context.Canceled { // Programs compare it with ==.
		t.Fatalf("got %v, want the context's own error", err)
	}
	return lines
}
