// Goherd runs many Go clients in one process, for bench/soak/herd.py.
//
// It prints "ready" once every client holds a ticket. A line on its standard input says that the
// leader is about to be killed. It then prints, as JSON, when each client had its ticket confirmed
// on a new connection.
//
// With -together, it prints "ready" at once, and the line makes all clients connect together. The
// result then says when each client got its ticket.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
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

const startedAtOnce = 50

type result struct {
	BackS []float64 `json:"back_s"`
	Lost  int       `json:"lost"`
}

func main() {
	url := flag.String("url", "", "the cluster")
	size := flag.Int("clients", 1000, "the number of clients")
	giveUp := flag.Duration("give-up", time.Minute, "how long to wait for the clients to come back")
	profile := flag.String("profile", "", "write a CPU profile of the failover to this file")
	together := flag.Bool("together", false, "measure the clients' arrival instead of a failover")
	flag.Parse()
	if *together {
		defer startProfile(*profile)()
		awaitLine()
		check(json.NewEncoder(os.Stdout).Encode(arrive(*url, *size, *giveUp)))
		return
	}

	var isKilled atomic.Bool
	outcomes := make(chan ticketing.Event, *size)
	tickets := make([]*ticketing.Ticket, *size)
	var starting sync.WaitGroup
	for first := range startedAtOnce {
		starting.Add(1)
		go func() {
			defer starting.Done()
			for number := first; number < *size; number += startedAtOnce {
				tickets[number] = hold(*url, fmt.Sprint("herd/", number), watch(&isKilled, outcomes))
			}
		}()
	}
	starting.Wait()
	defer startProfile(*profile)()
	isKilled.Store(true)
	awaitLine()

	found, killed, timeout := result{BackS: []float64{}}, time.Now(), time.After(*giveUp)
	for waiting := *size; waiting > 0; waiting-- {
		select {
		case event := <-outcomes:
			if _, isLost := event.(ticketing.Lost); isLost {
				found.Lost++
			} else {
				found.BackS = append(found.BackS, time.Since(killed).Seconds())
			}
		case <-timeout:
			waiting = 0
		}
	}
	runtime.KeepAlive(tickets) // A client stops extending a ticket that the program has dropped.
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

func arrive(url string, size int, giveUp time.Duration) result {
	var lost atomic.Int64
	countLoss := func(event ticketing.Event) {
		if _, isLost := event.(ticketing.Lost); isLost {
			lost.Add(1)
		}
	}
	found, began, timeout := result{BackS: []float64{}}, time.Now(), time.After(giveUp)
	granted := make(chan *ticketing.Ticket, size)
	for number := range size {
		go func() { granted <- hold(url, fmt.Sprint("herd/", number), countLoss) }()
	}
	var tickets []*ticketing.Ticket
	for waiting := size; waiting > 0; waiting-- {
		select {
		case ticket := <-granted:
			tickets = append(tickets, ticket)
			found.BackS = append(found.BackS, time.Since(began).Seconds())
		case <-timeout:
			waiting = 0
		}
	}
	runtime.KeepAlive(tickets)
	found.Lost = int(lost.Load())
	return found
}

func hold(url, key string, onEvent func(ticketing.Event)) *ticketing.Ticket {
	quiet := ticketing.Logger(slog.New(slog.DiscardHandler))
	client, err := ticketing.Dial(context.Background(), url, ticketing.OnEvent(onEvent), quiet,
		ticketing.ConnectFor(5*time.Minute))
	check(err)
	ticket, err := client.Acquire(context.Background(), key)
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
		lost, isLost := event.(ticketing.Lost)
		if isLost {
			log.Printf("lost: %+v", lost)
		}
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
