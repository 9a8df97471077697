// Goherd runs many Go clients in one process, for bench/soak/herd.py.
//
// It prints "ready" once every client holds a ticket. A line on its standard input says that the
// leader is about to be killed. It then prints, as JSON, when each client had its ticket confirmed
// on a new connection.
//
// With -stay, the clients hold their tickets for that long after the line, even if all are back.
// After the result, they stay connected until standard input ends.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"runtime"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"time"

	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

const (
	startedAtOnce = 50
	giveUp        = time.Minute
)

type result struct {
	BackS  []float64 `json:"back_s"`
	Lost   int       `json:"lost"`
	Losses []loss    `json:"losses"`
	// PauseS is the longest time from the end of a connection to the client's next one.
	PauseS float64 `json:"pause_s"`
}

type loss struct {
	Key    string               `json:"key"`
	Reason ticketing.LostReason `json:"reason"`
	// Time is in UTC, like the servers' logs. AfterS counts from the line on standard input.
	Time   time.Time `json:"time"`
	AfterS float64   `json:"after_s"`
}

// A herd starts clients, and records their losses and pauses.
type herd struct {
	url    string
	lease  time.Duration
	mutex  sync.Mutex
	losses []loss
	pause  time.Duration
}

func main() {
	url := flag.String("url", "", "the cluster")
	size := flag.Int("clients", 1000, "the number of clients")
	profile := flag.String("profile", "", "write a CPU profile of the failover to this file")
	stay := flag.Duration("stay", 0, "how long to keep watching for lost tickets")
	lease := flag.Duration("lease", 30*time.Second, "the lease, which the clients renew")
	flag.Parse()
	clients := &herd{url: *url, lease: *lease}

	var isKilled atomic.Bool
	outcomes := make(chan ticketing.Event, *size)
	tickets := make([]*ticketing.Ticket, *size)
	var starting sync.WaitGroup
	for first := range startedAtOnce {
		starting.Go(func() {
			for number := first; number < *size; number += startedAtOnce {
				tickets[number] = clients.hold(fmt.Sprint("herd/", number), watch(&isKilled, outcomes))
			}
		})
	}
	starting.Wait()
	defer startProfile(*profile)()
	isKilled.Store(true)
	awaitLine()

	backS, killed, timeout := []float64{}, time.Now(), time.After(giveUp)
	for waiting := *size; waiting > 0; waiting-- {
		select {
		case event := <-outcomes:
			if _, isLost := event.(ticketing.Lost); !isLost {
				backS = append(backS, time.Since(killed).Seconds())
			}
		case <-timeout:
			waiting = 0
		}
	}
	time.Sleep(*stay - time.Since(killed))
	clients.report(backS, killed)
	if *stay > 0 {
		_, err := io.Copy(io.Discard, os.Stdin)
		check(err)
	}
	runtime.KeepAlive(tickets) // A client stops extending a ticket that the program has dropped.
}

func (h *herd) report(backS []float64, began time.Time) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	found := result{BackS: backS, Lost: len(h.losses), Losses: []loss{}, PauseS: h.pause.Seconds()}
	for _, lost := range h.losses {
		lost.Time, lost.AfterS = lost.Time.UTC(), lost.Time.Sub(began).Seconds()
		found.Losses = append(found.Losses, lost)
	}
	check(json.NewEncoder(os.Stdout).Encode(found))
}

// startProfile returns the function that ends the profile.
func startProfile(path string) func() {
	if path != "" {
		file, err := os.Create(path)
		check(err)
		check(pprof.StartCPUProfile(file))
	}
	return pprof.StopCPUProfile
}

func awaitLine() {
	fmt.Println("ready")
	_, err := bufio.NewReader(os.Stdin).ReadString('\n')
	check(err)
}

func (h *herd) hold(key string, onEvent func(ticketing.Event)) *ticketing.Ticket {
	var disconnected time.Time
	record := func(event ticketing.Event) {
		now := time.Now()
		h.mutex.Lock()
		switch event := event.(type) {
		case ticketing.Lost:
			h.losses = append(h.losses, loss{Key: key, Reason: event.Reason, Time: now})
		case ticketing.Disconnected:
			disconnected = now
		case ticketing.Connected:
			if !disconnected.IsZero() {
				h.pause = max(h.pause, now.Sub(disconnected))
			}
		}
		h.mutex.Unlock()
		onEvent(event)
	}
	quiet := ticketing.Logger(slog.New(slog.DiscardHandler))
	client, err := ticketing.Dial(context.Background(), h.url, ticketing.OnEvent(record), quiet,
		ticketing.ConnectFor(5*time.Minute))
	check(err)
	ticket, err := client.Acquire(context.Background(), key, ticketing.Lease(h.lease))
	check(err)
	return ticket
}

// watch returns a hook that reports one event: the loss of the ticket, or its first extension on a
// connection that was made after the kill.
func watch(isKilled *atomic.Bool, outcomes chan<- ticketing.Event) func(ticketing.Event) {
	var isNew, isDone bool
	return func(event ticketing.Event) {
		_, isConnected := event.(ticketing.Connected)
		_, isExtended := event.(ticketing.Extended)
		_, isLost := event.(ticketing.Lost)
		isNew = isNew || isConnected && isKilled.Load()
		if !isDone && (isLost || isNew && isExtended) {
			isDone = true
			outcomes <- event
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
