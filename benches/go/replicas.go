package main

import (
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strconv"
	"sync"
	"time"

	goredislib "github.com/redis/go-redis/v9"
)

// The jobs take a random time up to this, so that their callers do not move in step.
const longestJob = 5 * time.Millisecond

// mostCallers is at least the largest number of callers that benches/languages asks for.
const mostCallers = 1024

// jobs returns the median time of a lock and its release, without that of the job between them.
func jobs(hold holdFunc, prefix string, callers int, length time.Duration) time.Duration {
	var all sync.WaitGroup
	times := make([][]time.Duration, callers)
	begun := time.Now()
	for caller := range callers {
		all.Go(func() {
			name := fmt.Sprint(prefix, "/", caller)
			for times[caller] == nil || time.Since(begun) < length {
				var worked time.Duration
				asked := time.Now()
				hold(name, func() {
					got := time.Now()
					time.Sleep(rand.N(longestJob))
					worked = time.Since(got)
				})
				times[caller] = append(times[caller], time.Since(asked)-worked)
			}
		})
	}
	all.Wait()
	sorted := slices.Concat(times...)
	slices.Sort(sorted)
	return sorted[len(sorted)/2]
}

// openEightClients spreads the callers evenly over eight clients, by the number at the end of their lock names.
func openEightClients() (string, holdFunc) {
	var clients [8]holdFunc
	for i := range clients {
		_, clients[i] = openRedlock()
	}
	return "libredlock", func(name string, work func()) {
		caller, err := strconv.Atoi(path.Base(name))
		check(err)
		clients[caller%len(clients)](name, work)
	}
}

// openSetAndWait takes free locks on one master, with SET and WAIT in one round trip and a connection of go-redis for each caller.
func openSetAndWait() (string, holdFunc) {
	ctx, pool := context.Background(), openPool(os.Getenv("REDLOCK_NODES"))
	release := goredislib.NewScript(`return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0`)
	return "by hand on go-redis " + versionOf("github.com/redis/go-redis/v9"), func(name string, work func()) {
		token := strconv.FormatUint(rand.Uint64(), 16)
		batch := pool.Pipeline()
		granted := batch.SetNX(ctx, name, token, ttl)
		confirmed := batch.Do(ctx, "WAIT", 1, 1000)
		_, err := batch.Exec(ctx)
		check(err)
		if !granted.Val() || confirmed.Val() != int64(1) {
			log.Fatal("not acquired: ", granted, ", ", confirmed)
		}
		work()
		if isReleased, err := release.Run(ctx, pool, []string{name}, token).Bool(); !isReleased {
			log.Fatal("not released: ", err)
		}
	}
}
