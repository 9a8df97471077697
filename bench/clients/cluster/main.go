// Cluster runs a benchmark against a cluster. The benchmark runner is responsible for starting and
// restarting the nodes.
//
//	cluster load   locks and unlocks through the Go client of Ticketing or a peer, with one
//	               connection per caller, and prints one JSON object
//	cluster watch  holds some locks and keeps acquiring others on etcd or Ticketing until it is
//	               killed, and prints the Unix time of each grant, failure and lost lock
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "cluster:", err)
		os.Exit(1)
	}
}

func run(arguments []string) error {
	if len(arguments) == 0 {
		return errors.New("expected load or watch, then options")
	}
	switch arguments[0] {
	case "load":
		figures, err := loadCommand(arguments[1:])
		if err != nil {
			return err
		}
		return json.NewEncoder(os.Stdout).Encode(figures)
	case "watch":
		return watchCommand(arguments[1:])
	}
	return fmt.Errorf("expected load or watch, not %q", arguments[0])
}

func loadCommand(arguments []string) (*figures, error) {
	flags := flag.NewFlagSet("load", flag.ExitOnError)
	peer := flags.String("peer", "ticketing", peerNames)
	endpoints := flags.String("endpoints", "", "the leader's `HOST:PORT`; for redsync, that of every server, comma-separated")
	ca := flags.String("ca", "", "use TLS, and trust the authority in this `FILE`")
	name := flags.String("job", "pairs", "pairs, arrivals or contended")
	callers := flags.Int("callers", 64, "callers, each with a connection of its own")
	rate := flags.Float64("rate", 500, "job arrivals: requests per second")
	seed := flags.Uint64("seed", 1, "job arrivals: selects the random schedule")
	hold := flags.Duration("hold", 0, "job contended: how long a caller holds the key")
	warmup := flags.Duration("warmup", 300*time.Millisecond, "warm-up time before measuring")
	window := flags.Duration("time", 2*time.Second, "how long to measure")
	servers := flags.String("server-pids", "", "the nodes' process ids, comma-separated, to report their CPU time")
	if err := flags.Parse(arguments); err != nil {
		return nil, err
	}
	pids, err := numbers(*servers)
	if err != nil {
		return nil, err
	}
	open, err := openerOf(*peer, *ca)
	if err != nil {
		return nil, err
	}
	jobs := map[string]job{"pairs": pairs, "arrivals": arrivals(*rate, *seed), "contended": contended(*hold)}
	if jobs[*name] == nil {
		return nil, fmt.Errorf("-job is %q; expected pairs, arrivals or contended", *name)
	}
	if *callers < 1 || *rate <= 0 || *window <= 0 {
		return nil, errors.New("-callers, -rate and -time must be greater than 0")
	}
	chosen := &load{
		peer: *peer, open: open, job: jobs[*name], callers: *callers, warmup: *warmup, window: *window, servers: pids,
	}
	return chosen.run(context.Background(), strings.Split(*endpoints, ","))
}

func watchCommand(arguments []string) error {
	flags := flag.NewFlagSet("watch", flag.ExitOnError)
	peer := flags.String("peer", "ticketing", "etcd or ticketing")
	endpoints := flags.String("endpoints", "", "`HOST:PORT` of every node, comma-separated")
	var load watch
	flags.IntVar(&load.holders, "holders", 12, "clients that hold one lock each")
	flags.DurationVar(&load.lease, "lease", 30*time.Second, "the holders' lease, in whole seconds")
	flags.IntVar(&load.burst, "burst", 0, "additional acquires that start together, once a second")
	if err := flags.Parse(arguments); err != nil {
		return err
	}
	switch *peer {
	case "etcd":
		load.open, load.hold = dialer{}.openEtcd, holdEtcd
	case "ticketing":
		load.open, load.hold = dialer{}.openTicketing, holdTicketing
	default:
		return fmt.Errorf("-peer is %q; expected etcd or ticketing", *peer)
	}
	return load.run(context.Background(), strings.Split(*endpoints, ","))
}

func numbers(text string) ([]int, error) {
	var all []int
	for word := range strings.SplitSeq(text, ",") {
		if word == "" {
			continue
		}
		number, err := strconv.Atoi(word)
		if err != nil {
			return nil, fmt.Errorf("-server-pids is %q; expected numbers, comma-separated", text)
		}
		all = append(all, number)
	}
	return all, nil
}
