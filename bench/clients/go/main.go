// This command benchmarks the Go client against go-redis, with its default pool and with its
// AutoPipeline. See ../README.md for arguments and output.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

const lease = time.Minute

// pair acquires and releases a lock once. It returns an error if either step fails.
type pair func(ctx context.Context, caller int) error

// job is how long a caller computes before each call.
type job time.Duration

func (j job) work() {
	if j > 0 {
		for until := time.Now().Add(time.Duration(j)); time.Now().Before(until); {
		}
	}
}

// contestant is one of the implementations being compared.
type contestant struct {
	name string
	pair pair
}

func main() {
	if len(os.Args) != 8 {
		log.Fatal("arguments: URL REDIS_PORT ROUNDS SECONDS CALLERS UNLOCK WORK")
	}
	rounds, err := strconv.Atoi(os.Args[3])
	duration, err2 := time.ParseDuration(os.Args[4] + "s")
	callers, err3 := strconv.Atoi(os.Args[5])
	work, err4 := time.ParseDuration(os.Args[7] + "s")
	if err := errors.Join(err, err2, err3, err4); err != nil {
		log.Fatal(err)
	}
	if err := run(os.Args[1], "127.0.0.1:"+os.Args[2], os.Args[6], rounds, callers, duration, job(work)); err != nil {
		log.Fatal(err)
	}
}

func run(url, address, unlock string, rounds, callers int, duration time.Duration, between job) error {
	ctx := context.Background()
	client, err := ticketing.Dial(ctx, url)
	if err != nil {
		return err
	}
	defer client.Close()
	pooled := redis.NewClient(&redis.Options{Addr: address})
	defer pooled.Close()
	piped := redis.NewClient(&redis.Options{Addr: address})
	defer piped.Close()
	batching, err := piped.AutoPipeline()
	if err != nil {
		return err
	}
	defer batching.Close()

	contestants := []contestant{
		{name: "ticketing", pair: ticketingPair(client, between)},
		{name: "go-redis", pair: redisPair(pooled, unlock, between)},
		{name: "go-redis-autopipeline", pair: redisPair(batching, unlock, between)},
	}
	for round := range rounds + 1 {
		for _, c := range contestants {
			line, err := measure(ctx, c.pair, callers, duration)
			if err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
			if round > 0 { // Round 0 is a warm-up.
				fmt.Println(c.name, line)
			}
		}
	}
	return nil
}

func ticketingPair(client *ticketing.Client, between job) pair {
	return func(ctx context.Context, caller int) error {
		between.work()
		ticket, err := client.Acquire(ctx, key(caller), ticketing.Lease(lease))
		if err != nil {
			return err
		}
		between.work()
		return ticket.Release(ctx)
	}
}

// redisCommands is the interface shared by the plain and auto-pipelining go-redis clients.
type redisCommands interface {
	Process(ctx context.Context, command redis.Cmder) error
	DelExArgs(ctx context.Context, key string, a redis.DelExArgs) *redis.IntCmd
	SetNX(ctx context.Context, key string, value any, expiration time.Duration) *redis.BoolCmd
}

func redisPair(commands redisCommands, unlock string, between job) pair {
	return func(ctx context.Context, caller int) error {
		owner := fmt.Sprint("owner-", caller)
		between.work()
		taken, err := commands.SetNX(ctx, key(caller), owner, lease).Result()
		if err != nil || !taken {
			return errors.Join(err, fmt.Errorf("SET NX: %v", taken))
		}
		between.work()
		var deleted int64
		if unlock == "DELEX" {
			deleted, err = commands.DelExArgs(ctx, key(caller), redis.DelExArgs{Mode: "IFEQ", MatchValue: owner}).Result()
		} else {
			command := redis.NewIntCmd(ctx, unlock, key(caller), owner)
			err = commands.Process(ctx, command)
			deleted = command.Val()
		}
		if err != nil || deleted != 1 {
			return errors.Join(err, fmt.Errorf("%s deleted %d", unlock, deleted))
		}
		return nil
	}
}

func key(caller int) string { return fmt.Sprintf("orders/%d", caller) }

// measure returns a line of results: pairs per second, then the CPU time per pair and the median
// and 99th percentile of a pair's latency in µs.
func measure(ctx context.Context, do pair, callers int, duration time.Duration) (line string, err error) {
	times, failures := make([][]time.Duration, callers), make([]error, callers)
	var group sync.WaitGroup
	start, startCPU := time.Now(), cpuTime()
	for caller := range callers {
		group.Go(func() {
			for began := time.Since(start); failures[caller] == nil; {
				failures[caller] = do(ctx, caller)
				ended := time.Since(start)
				times[caller] = append(times[caller], ended-began)
				if began = ended; ended > duration {
					return
				}
			}
		})
	}
	group.Wait()
	seconds, cpu := time.Since(start).Seconds(), cpuTime()-startCPU
	all := slices.Concat(times...)
	slices.Sort(all)
	total, p50, p99 := float64(len(all)), all[len(all)/2], all[len(all)*99/100]
	line = fmt.Sprintf("%.0f %.2f %.1f %.1f", total/seconds, cpu.Seconds()*1e6/total, p50.Seconds()*1e6, p99.Seconds()*1e6)
	return line, errors.Join(failures...)
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
