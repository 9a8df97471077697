package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"
)

const (
	acquireEvery = 50 * time.Millisecond
	burstEvery   = time.Second
	// callTimeout is the default of etcdctl's --command-timeout.
	callTimeout = 5 * time.Second
	keyBytes    = 100
)

// holder acquires a key on a connection of its own, and lets the library renew the lease. The
// channel is closed when the library reports that the lock is lost.
type holder func(ctx context.Context, endpoints []string, key string, lease time.Duration) (<-chan struct{}, error)

// watch uses a cluster while the runner stages a fault, and prints a line for each event.
type watch struct {
	open           opener
	hold           holder
	holders, burst int
	lease          time.Duration
}

// run returns only if it can't start. New acquires don't wait for earlier ones, so a call that
// hangs can't hide that the cluster grants again.
func (w *watch) run(ctx context.Context, endpoints []string) error {
	for number := range w.holders {
		key := fmt.Sprintf("bench/held/%d/%d", os.Getpid(), number)
		lost, err := w.hold(ctx, endpoints, key, w.lease)
		if err != nil {
			return fmt.Errorf("lock of %s: %w", key, err)
		}
		go func() {
			<-lost
			report("lost", key)
		}()
	}
	client, err := w.open(ctx, endpoints)
	if err != nil {
		return err
	}
	steady, bursts := time.Tick(acquireEvery), time.Tick(burstEvery)
	// Two programs may watch one cluster, and must use different keys.
	for number := os.Getpid() << 32; ; {
		count := 1
		select {
		case <-steady:
		case <-bursts:
			count = w.burst
		}
		for range count {
			number++
			go lockOnce(ctx, client, fmt.Sprintf("%0*d", keyBytes, number))
		}
	}
}

func lockOnce(ctx context.Context, client locker, key string) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	lock, err := client.lock(ctx, key)
	if err != nil {
		report("failed", err.Error())
		return
	}
	report("granted", "")
	// No key is used twice, so a failed unlock delays nobody.
	_ = lock.unlock(ctx)
}

func report(event, detail string) {
	fmt.Printf("%.3f %s %s\n", float64(time.Now().UnixMilli())/1e3, event, strings.ReplaceAll(detail, "\n", " "))
}
