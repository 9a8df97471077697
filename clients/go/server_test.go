package ticketing

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// unit is the measure of all real time in tests: a second, multiplied by TEST_TIME_SCALE.
var unit = func() time.Duration {
	scale, err := strconv.ParseFloat(cmp.Or(os.Getenv("TEST_TIME_SCALE"), "1"), 64)
	if err != nil {
		panic("TEST_TIME_SCALE is not a number")
	}
	return time.Duration(scale * float64(time.Second))
}()

// slow skips a test under `go test -short`.
func slow(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("a slow test")
	}
}

// patience is how long tests wait for an expected event. It is long enough for a heavily loaded
// machine.
var patience = 60 * unit

// testServer is a real server running in a separate process.
type testServer struct {
	t       testing.TB
	args    []string
	env     []string
	command *exec.Cmd
	ready   map[string]string
	url     string
}

// shared is the server used by all tests that need no special configuration.
var shared *testServer

func TestMain(m *testing.M) {
	flag.Parse()
	if *isReplayer {
		replay(os.Stdin, os.Stdout)
		return
	}
	slog.SetDefault(slog.New(slog.DiscardHandler))
	// Keep the developer's environment variables from affecting the clients and servers under test.
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "TICKETING_") && name != "TICKETING_TEST_SERVER" {
			os.Unsetenv(name)
		}
	}
	code := m.Run()
	if shared != nil {
		shared.end(syscall.SIGKILL)
	}
	os.Exit(code)
}

func sharedServer(t testing.TB) *testServer {
	t.Helper()
	if shared == nil {
		shared = launch(t, nil)
	}
	shared.t = t
	return shared
}

// startServer starts a server that is killed when the test ends.
func startServer(t testing.TB, env []string, args ...string) *testServer {
	t.Helper()
	s := launch(t, env, args...)
	t.Cleanup(func() { s.end(syscall.SIGKILL) })
	return s
}

func launch(t testing.TB, env []string, args ...string) *testServer {
	t.Helper()
	s := &testServer{t: t, args: args, env: env}
	if !strings.Contains(strings.Join(args, " "), "--listen") {
		s.args = append(s.args, "--listen", "127.0.0.1:0")
	}
	s.start()
	return s
}

// start starts the server process. It fails the test if the server can't be started.
func (s *testServer) start() {
	s.t.Helper()
	dir, err := os.MkdirTemp("", "ticketing-go")
	if err != nil {
		s.t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	readyFile := filepath.Join(dir, "ready")
	output, err := os.Create(filepath.Join(dir, "output"))
	if err != nil {
		s.t.Fatal(err)
	}
	defer output.Close()
	s.command = exec.Command("../test-server.sh", append(s.args, "--ready-file", readyFile)...)
	s.command.Env = append(os.Environ(), s.env...)
	s.command.Stdout, s.command.Stderr = output, output
	if err := s.command.Start(); err != nil {
		s.t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- s.command.Wait() }()
	for deadline := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
		text, err := os.ReadFile(readyFile)
		if err == nil && strings.Contains(string(text), "pid=") {
			s.ready = map[string]string{}
			for line := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n") {
				name, value, _ := strings.Cut(line, "=")
				s.ready[name] = value
			}
			s.url = s.ready["url"]
			return
		}
		if len(ended) > 0 || time.Now().After(deadline) {
			s.command.Process.Kill()
			text, _ := os.ReadFile(output.Name())
			s.t.Fatalf("the server did not start: %v\n%s", s.command, text)
		}
	}
}

// end sends a signal and waits for the process to exit.
func (s *testServer) end(sig syscall.Signal) {
	s.command.Process.Signal(sig)
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		if s.command.Process.Signal(syscall.Signal(0)) != nil {
			return
		}
	}
	panic("the server does not end")
}

// startAgain restarts the server on the same client-facing port. It picks a new HTTP port, because
// the old one may have been taken in the meantime.
func (s *testServer) startAgain() {
	s.t.Helper()
	s.args = []string{"--listen", s.ready["listen"], "--http-listen", "127.0.0.1:0"}
	s.start()
}

// counts returns the number of tickets and waiters on the server.
func (s *testServer) counts() (tickets, waiters int) {
	s.t.Helper()
	client := http.Client{Timeout: patience}
	response, err := client.Get("http://" + s.ready["http-listen"] + "/status")
	if err != nil {
		s.t.Fatal(err)
	}
	defer response.Body.Close()
	var status struct{ Tickets, Waiters int }
	if err := json.NewDecoder(response.Body).Decode(&status); err != nil {
		s.t.Fatal(err)
	}
	return status.Tickets, status.Waiters
}

// expectEmpty waits until the server has no tickets or waiters.
func (s *testServer) expectEmpty() {
	s.t.Helper()
	s.eventually("the server is empty", func() bool {
		tickets, waiters := s.counts()
		return tickets == 0 && waiters == 0
	})
}

// eventually polls until a condition is true. Use it when there is no event to wait on.
func (s *testServer) eventually(what string, holds func() bool) {
	s.t.Helper()
	for deadline := time.Now().Add(patience); !holds(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// receive waits for a value from a channel, or for the channel to be closed.
func receive[T any](t testing.TB, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(patience):
		t.Fatalf("nothing was received within %v", patience)
	}
	return value
}

// acquireBriefly returns a ticket that soon expires. If even the grant is late, it tries a longer lease.
func acquireBriefly(t testing.TB, c *Client, key string) *Ticket {
	t.Helper()
	for lease := unit / 4; ; lease *= 2 {
		ticket, err := c.Acquire(testContext(t), key, Lease(lease), AutoExtend(false))
		if !errors.Is(err, ErrLost) || lease > patience {
			must(t, err)
			return ticket
		}
	}
}

func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 2*patience)
	t.Cleanup(cancel)
	return ctx
}

// dial opens a client that is closed when the test ends, and then releases its tickets.
func (s *testServer) dial(options ...Option) *Client {
	s.t.Helper()
	c, err := Dial(testContext(s.t), s.url, append([]Option{ConnectFor(patience), ReleaseOnClose(true)}, options...)...)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { c.Close() })
	return c
}

// failingDial calls Dial, expects it to fail, and returns the error. If Dial merely times out, as
// it can on a slow machine, failingDial tries again.
func failingDial(t testing.TB, url string, options ...Option) error {
	t.Helper()
	for deadline := time.Now().Add(patience); ; {
		c, err := Dial(testContext(t), url, options...)
		if err == nil {
			c.Close()
			t.Fatal("it connected")
		}
		if !strings.Contains(err.Error(), " within ") || time.Now().After(deadline) {
			return err
		}
	}
}

func expect(t testing.TB, err, sentinel error) {
	t.Helper()
	if !errors.Is(err, sentinel) {
		t.Fatalf("got %v, want %v", err, sentinel)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// resources counts this process's goroutines and sockets. Without /proc, it finds no sockets.
func resources() (goroutines, sockets int) {
	entries, _ := os.ReadDir("/proc/self/fd")
	for _, entry := range entries {
		to, err := os.Readlink("/proc/self/fd/" + entry.Name())
		if err == nil && strings.HasPrefix(to, "socket:") {
			sockets++
		}
	}
	return runtime.NumGoroutine(), sockets
}

// expectNoLeak records the current goroutine and socket counts. It returns a function that waits
// for the counts to drop back to those levels.
func expectNoLeak(t testing.TB) func() {
	http.DefaultClient.CloseIdleConnections()
	goroutines, sockets := resources()
	return func() {
		t.Helper()
		http.DefaultClient.CloseIdleConnections()
		var g, s int
		for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
			if g, s = resources(); g <= goroutines && s <= sockets {
				return
			}
		}
		stacks := make([]byte, 1<<16)
		t.Fatalf("%d goroutines and %d sockets, before %d and %d\n%s",
			g, s, goroutines, sockets, stacks[:runtime.Stack(stacks, true)])
	}
}

func keyOf(t testing.TB, parts ...any) string { return t.Name() + fmt.Sprint(parts...) }
