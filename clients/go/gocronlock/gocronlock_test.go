package gocronlock

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

// unit is the measure of all real time in tests: a second, multiplied by TEST_TIME_SCALE.
var unit = func() time.Duration {
	scale, err := strconv.ParseFloat(cmp.Or(os.Getenv("TEST_TIME_SCALE"), "1"), 64)
	if err != nil {
		panic("TEST_TIME_SCALE is not a number")
	}
	return time.Duration(scale * float64(time.Second))
}()

const firstFakeToken = 1_800_000_000_000_000_001

var quiet = slog.New(slog.DiscardHandler)

func expect(t *testing.T, err, sentinel error) {
	t.Helper()
	if !errors.Is(err, sentinel) {
		t.Fatalf("got %v, want %v", err, sentinel)
	}
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(60 * unit); !holds(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func receive[T any](t *testing.T, from <-chan T) T {
	t.Helper()
	eventually(t, "a value arrives", func() bool { return len(from) > 0 })
	return <-from
}

// startServer starts a real server, and returns its URL.
func startServer(t *testing.T, args ...string) string {
	t.Helper()
	ready := filepath.Join(t.TempDir(), "ready")
	args = append(args, "--listen", "127.0.0.1:0", "--http-listen", "off", "--ready-file", ready)
	server := exec.Command("../../test-server.sh", args...)
	var stderr bytes.Buffer
	server.Stderr = &stderr
	expect(t, server.Start(), nil)
	ended := make(chan error, 1)
	go func() { ended <- server.Wait() }()
	t.Cleanup(func() { server.Process.Kill(); receive(t, ended) })
	var found [][]byte
	eventually(t, "the server is ready", func() bool {
		if len(ended) > 0 {
			t.Fatalf("the server did not start: %s", &stderr)
		}
		text, _ := os.ReadFile(ready)
		found = regexp.MustCompile(`(?m)^url=(.+)\n`).FindSubmatch(text)
		return found != nil
	})
	return string(found[1])
}

func newClient(t *testing.T, url string, options ...ticketing.Option) *ticketing.Client {
	t.Helper()
	client, err := ticketing.NewClient(url, append([]ticketing.Option{ticketing.Logger(quiet), ticketing.ReplyTimeout(60 * unit)}, options...)...)
	expect(t, err, nil)
	t.Cleanup(func() { client.Close() })
	return client
}

// socketPath returns a path for a Unix socket outside TMPDIR, which may be too long for one.
func socketPath(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/tmp", "ticketing-go")
	expect(t, err, nil)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return filepath.Join(dir, "s")
}

// unreachable returns a client whose server does not exist.
func unreachable(t *testing.T) *ticketing.Client {
	return newClient(t, "ticketing+unix://"+socketPath(t), ticketing.ReplyTimeout(unit/20))
}

// schedule starts a scheduler that runs a job named "job" at once, and then not for an hour.
func schedule(t *testing.T, with gocron.SchedulerOption, job any, options ...gocron.JobOption) gocron.Scheduler {
	t.Helper()
	scheduler, err := gocron.NewScheduler(with, gocron.WithStopTimeout(60*unit))
	expect(t, err, nil)
	options = append(options, gocron.WithName("job"), gocron.WithStartAt(gocron.WithStartImmediately()))
	_, err = scheduler.NewJob(gocron.DurationJob(time.Hour), gocron.NewTask(job), options...)
	expect(t, err, nil)
	scheduler.Start()
	return scheduler
}

func lockErrors(to chan<- error) gocron.JobOption {
	return gocron.WithEventListeners(gocron.AfterLockError(func(_ uuid.UUID, _ string, err error) { to <- err }))
}

func TestAJobGetsItsTokenAndLearnsOfALoss(t *testing.T) {
	for _, kind := range []string{"locker", "elector"} {
		client, lose := ticketing.FakeClient()
		locker, elector := NewLocker(client, 0, Options{}), NewElector(client, "job", Options{})
		var token uint64
		var cause error
		body := func(ctx context.Context, ticket *ticketing.Ticket) error {
			lose("job")
			token, cause = ticket.Token(), context.Cause(ctx)
			return ctx.Err()
		}
		expect(t, locker.WithTicket(t.Context(), "job", body), ticketing.ErrNotHeld)
		expect(t, elector.WithTicket(t.Context(), body), ticketing.ErrNotHeld)
		results := make(chan error, 1)
		with, job := gocron.WithDistributedLocker(locker), func(ctx context.Context) { results <- locker.WithTicket(ctx, "job", body) }
		if kind == "elector" {
			with, job = gocron.WithDistributedElector(elector), func(ctx context.Context) { results <- elector.WithTicket(ctx, body) }
		}
		scheduler := schedule(t, with, job)
		expect(t, receive(t, results), ticketing.ErrLost)
		expect(t, cause, ticketing.ErrLost)
		if token != firstFakeToken {
			t.Errorf("%s: got token %d, want the first one", kind, token)
		}
		expect(t, scheduler.Shutdown(), nil)
	}
}

func TestOnlyAnUnavailableLockIsReported(t *testing.T) {
	held, _ := ticketing.FakeClient()
	ticket, err := held.Acquire(t.Context(), "job")
	expect(t, err, nil)
	defer discard(ticket)
	for name, test := range map[string]struct {
		client      *ticketing.Client
		is, also    error
		isNot       error
		linesLogged int
	}{
		"held":        {held, ticketing.ErrHeld, ticketing.ErrHeld, ErrUnavailable, 0},
		"unreachable": {unreachable(t), ErrUnavailable, ticketing.ErrConnection, ticketing.ErrHeld, 2},
		"paused":      {newClient(t, startServer(t, "--restart-grace", "1h")), ErrUnavailable, ErrUnavailable, ticketing.ErrHeld, 2},
	} {
		var logged bytes.Buffer
		heard := 0
		options := Options{Logger: slog.New(slog.NewTextHandler(&logged, nil)), OnUnavailable: func(string, error) { heard++ }}
		failures := make(chan error, 1)
		scheduler := schedule(t, gocron.WithDistributedLocker(NewLocker(test.client, 0, options)),
			func() { t.Errorf("%s: the job ran", name) }, lockErrors(failures))
		for _, err := range []error{receive(t, failures), NewElector(test.client, "job", options).IsLeader(t.Context())} {
			if !errors.Is(err, test.is) || !errors.Is(err, test.also) || errors.Is(err, test.isNot) {
				t.Errorf("%s: got error %v, want it to match %v and %v, but not %v", name, err, test.is, test.also, test.isNot)
			}
		}
		expect(t, scheduler.Shutdown(), nil)
		if heard != test.linesLogged || strings.Count(logged.String(), "name=job") != test.linesLogged {
			t.Errorf("%s: got %d listener calls and log %q, want %d calls and as many lines", name, heard, &logged, test.linesLogged)
		}
	}
}

func TestAShutdownEndsTheWaitSilently(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	options := Options{OnUnavailable: func(_ string, err error) { t.Error(err) }}
	client := newClient(t, "ticketing+unix://"+socketPath(t))
	_, err := NewLocker(client, 0, options).Lock(ctx, "job")
	expect(t, err, context.Canceled)
	elector := NewElector(client, "job", options)
	expect(t, elector.IsLeader(ctx), context.Canceled)
	expect(t, elector.Close(t.Context()), nil)
}

func TestAKeyIsKeptForTheMinimumTime(t *testing.T) {
	url, ctx := startServer(t), t.Context()
	other := NewLocker(newClient(t, url), 0, Options{})
	lockAndUnlock := func(locker *Locker, name string) error {
		lock, err := locker.Lock(ctx, name)
		if err == nil {
			expect(t, lock.Unlock(ctx), nil)
			expect(t, lock.Unlock(ctx), nil)
		}
		return err
	}
	expect(t, lockAndUnlock(other, "none"), nil)
	expect(t, lockAndUnlock(other, "none"), nil)

	began := time.Now()
	expect(t, lockAndUnlock(NewLocker(newClient(t, url, ticketing.Lease(time.Hour)), unit/4, Options{}), "short"), nil)
	eventually(t, "the key is released long before its lease ends", func() bool { return lockAndUnlock(other, "short") == nil })
	if held := time.Since(began); held < unit/4 {
		t.Errorf("held for only %v", held)
	}

	leaving := newClient(t, url)
	expect(t, lockAndUnlock(NewLocker(leaving, time.Hour, Options{}), "long"), nil)
	expect(t, leaving.Close(), nil)
	expect(t, lockAndUnlock(other, "long"), ticketing.ErrHeld)
	found, err := other.client.Inspect(ctx, "long")
	if err != nil || found.Holders[0].Remaining < 50*time.Minute {
		t.Errorf("Inspect() = %+v, %v, want a holder with at least 50m remaining", found, err)
	}
}

func TestAFixedLeaseOfTheClientIsRenewed(t *testing.T) {
	locker := NewLocker(newClient(t, startServer(t), ticketing.Lease(3*unit), ticketing.AutoExtend(false)), 0, Options{})
	lock, err := locker.Lock(t.Context(), "job")
	expect(t, err, nil)
	expect(t, locker.WithTicket(t.Context(), "job", func(_ context.Context, ticket *ticketing.Ticket) error {
		first := ticket.ExpiresAt()
		eventually(t, "the lease is renewed", func() bool { return ticket.ExpiresAt().Sub(first) > unit/2 })
		return nil
	}), nil)
	expect(t, lock.Unlock(t.Context()), nil)
}

func TestARunThatLostItsLockStillExcludesTheNext(t *testing.T) {
	client, lose := ticketing.FakeClient()
	locker, ctx := NewLocker(client, time.Hour, Options{}), t.Context()
	lock, err := locker.Lock(ctx, "job")
	expect(t, err, nil)
	lose("job")
	_, err = locker.Lock(ctx, "job")
	expect(t, err, ticketing.ErrHeld)
	expect(t, locker.WithTicket(ctx, "job", func(context.Context, *ticketing.Ticket) error { panic("it ran") }), ticketing.ErrLost)
	expect(t, lock.Unlock(ctx), ticketing.ErrLost)
	_, err = locker.Lock(ctx, "job")
	expect(t, err, nil)
}

func TestEveryNameHasAKeyOfItsOwn(t *testing.T) {
	client, _ := ticketing.FakeClient()
	locker, long := NewLocker(client, 0, Options{Logger: quiet}), strings.Repeat("請", 100)
	for _, name := range []string{"müller café", strings.Repeat("n", 80), strings.Repeat("n", 81), long + "1", long + "2"} {
		_, err := locker.Lock(t.Context(), name)
		expect(t, err, nil)
		if key := keyOf(name); len(key) > 80 || !utf8.ValidString(key) || len(name) <= 80 && key != name {
			t.Errorf("keyOf(%q) = %q, want at most 80 bytes of UTF-8, and a short name unchanged", name, key)
		}
	}
	_, err := locker.Lock(t.Context(), "")
	expect(t, err, ticketing.ErrInvalidArgument)
}

func TestJobsThatAreDueTogetherAllFindTheirLeader(t *testing.T) {
	url, ctx := startServer(t), t.Context()
	first, second := NewElector(newClient(t, url), "app", Options{}), NewElector(newClient(t, url), "app", Options{Logger: quiet})
	var jobs sync.WaitGroup
	for range 20 {
		jobs.Go(func() {
			if err := first.IsLeader(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	jobs.Wait()
	expect(t, second.IsLeader(ctx), ticketing.ErrHeld)
	expect(t, first.Close(ctx), nil)
	expect(t, second.IsLeader(ctx), nil)
	expect(t, second.Close(ctx), nil)
	expect(t, second.IsLeader(ctx), ticketing.ErrClosed)
}

func TestALeaderIsElectedAgainAndLeavesAfterItsJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, lose := ticketing.FakeClient()
		leader, other, ctx := NewElector(client, "app", Options{}), NewElector(client, "app", Options{}), t.Context()
		expect(t, leader.IsLeader(ctx), nil)
		lose("app")
		expect(t, leader.IsLeader(ctx), nil)
		err := leader.WithTicket(ctx, func(inner context.Context, ticket *ticketing.Ticket) error {
			briefly, cancel := context.WithTimeout(ctx, unit/20)
			defer cancel()
			expect(t, leader.Close(briefly), context.DeadlineExceeded)
			eventually(t, "the job is told to stop", func() bool { return inner.Err() != nil })
			expect(t, other.IsLeader(ctx), ticketing.ErrHeld)
			if ticket.Token() != firstFakeToken+1 {
				t.Errorf("Token() = %d, want the second one", ticket.Token())
			}
			return nil
		})
		expect(t, err, nil)
		eventually(t, "the other instance leads", func() bool { return other.IsLeader(ctx) == nil })
	})
}
