//go:build unix

package ticketing

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const (
	strictFIPS = "fips140=only"
	// shortestFIPSSecret has 112 bits.
	shortestFIPSSecret = "0123456789abcd"
)

// inStrictFIPSMode runs the test again in a new process, because Go reads the mode only at the
// start. It calls body there.
func inStrictFIPSMode(t *testing.T, body func()) {
	if os.Getenv("GODEBUG") == strictFIPS {
		body()
		return
	}
	child := exec.CommandContext(testContext(t), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), "GODEBUG="+strictFIPS)
	if output, err := child.CombinedOutput(); err != nil || !strings.Contains(string(output), "--- PASS") {
		t.Fatalf("got %v, want the test to pass:\n%s", err, output)
	}
}

func TestStrictFIPSModeRefusesAShortSecretWithAnError(t *testing.T) {
	inStrictFIPSMode(t, func() {
		s := sharedServer(t)
		for _, secret := range []string{"", "01234567", shortestFIPSSecret[1:]} {
			_, dialErr := Dial(testContext(t), s.url, Secret(secret))
			lazy, err := NewClient(s.url, Secret(secret))
			must(t, err)
			for _, err := range []error{dialErr, lazy.Ping(testContext(t))} {
				if !errors.Is(err, ErrAuth) || !strings.Contains(err.Error(), "FIPS 140-only mode") {
					t.Errorf("got %v for the secret %q, want ErrAuth with the cause", err, secret)
				}
			}
			lazy.Close()
		}
	})
}

// REQ-URL-SECRETAGAIN
func TestStrictFIPSModeKeepsTheOldSecretIfTheFileGetsAShortOne(t *testing.T) {
	inStrictFIPSMode(t, func() {
		s := startServer(t, []string{"TICKETING_SECRET=" + shortestFIPSSecret})
		path := filepath.Join(t.TempDir(), "secret")
		t.Setenv("TICKETING_SECRET_FILE", path)
		must(t, os.WriteFile(path, []byte(shortestFIPSSecret), 0o600))
		c := s.dial()
		must(t, os.WriteFile(path, []byte("01234567"), 0o600))
		reconnect(t, c)
	})
}
