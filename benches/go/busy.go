package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

const (
	// busyLength exceeds the TTL of a lock, and that of a leader.
	busyLength   = 16 * time.Second
	callInterval = 50 * time.Millisecond
)

// busyContestant is a library in a process that is short of CPU time.
type busyContestant struct {
	// keep holds a lock while the work runs, and reports whether it has kept it.
	keep func(name string, work func()) bool
	// lead is like keep for an elected leader. It is nil if the library has no elections.
	lead func(name string, work func()) bool
	// call makes one attempt for a free lock and releases it, and reports whether both have succeeded.
	call func(name string) bool
}

// runBusy prints the last cells of a row of benches/go/busy: the lock, the leader, the slowest call in seconds, and the failed calls.
func runBusy(contestant, goroutines string) {
	open := map[string]func() busyContestant{"do": openBusyRedlock, "redsync": openBusyRedsync}[contestant]
	count, err := strconv.Atoi(goroutines)
	if open == nil || err != nil || count < 0 {
		log.Fatal("usage: bench-go busy do|redsync GOROUTINES")
	}
	library, prefix := open(), rand.Text()

	var slowest time.Duration
	var failed int
	work := func() { slowest, failed = serve(library, prefix, count) }
	leader := "–"
	isKept := library.keep(prefix+"/job", func() {
		if library.lead == nil {
			work()
		} else if leader = "stops"; library.lead(prefix+"/leader", work) {
			leader = "leads"
		}
	})
	fmt.Printf("%s %s %.2f %d\n", map[bool]string{true: "kept", false: "lost"}[isKept], leader, slowest.Seconds(), failed)
}

// serve stands for a server with too much to do: some goroutines compute, and each request takes a free lock.
func serve(library busyContestant, prefix string, goroutines int) (slowest time.Duration, failed int) {
	var all sync.WaitGroup
	begun := time.Now()
	for range goroutines {
		all.Go(func() {
			for time.Since(begun) < busyLength {
			}
		})
	}

	var mu sync.Mutex
	for due := time.Duration(0); due < busyLength; due += callInterval {
		time.Sleep(time.Until(begun.Add(due)))
		all.Go(func() {
			called := time.Now()
			hasSucceeded := library.call(fmt.Sprint(prefix, "/", due))
			took := time.Since(called)

			mu.Lock()
			defer mu.Unlock()
			slowest = max(slowest, took)
			if !hasSucceeded {
				failed++
			}
		})
	}
	all.Wait()
	return slowest, failed
}

func openBusyRedlock() busyContestant {
	if err := redlock.Precompile(); err != nil {
		log.Print(err)
	}
	client, err := redlock.New(nil, redlock.WithLogger(nil))
	check(err)
	ctx := context.Background()
	check(client.WaitReady(ctx))

	return busyContestant{
		keep: func(name string, work func()) bool {
			return client.Do(ctx, name, func(context.Context) error { work(); return nil }) == nil
		},
		lead: func(name string, work func()) (hasLed bool) {
			election, leave := context.WithCancel(ctx)
			defer leave()
			// The error only says that the election was left.
			_ = client.Lead(election, name, func(term context.Context) error {
				work()
				hasLed = term.Err() == nil
				leave()
				return nil
			})
			return hasLed
		},
		call: func(name string) bool {
			ran, err := client.TryDo(ctx, name, func(context.Context) error { return nil })
			return ran && err == nil
		},
	}
}

func openBusyRedsync() busyContestant {
	locks := redsync.New(goredis.NewPool(openPool(os.Getenv("REDLOCK_NODES"))))
	hold := func(name string, work func(*redsync.Mutex)) bool {
		mutex := locks.NewMutex(name, redsync.WithExpiry(ttl))
		if mutex.TryLock() != nil {
			return false
		}
		work(mutex)
		isReleased, _ := mutex.Unlock()
		return isReleased
	}

	return busyContestant{
		keep: func(name string, work func()) bool {
			return hold(name, func(mutex *redsync.Mutex) {
				defer extendWithTicker(mutex)()
				work()
			})
		},
		call: func(name string) bool { return hold(name, func(*redsync.Mutex) {}) },
	}
}

// extendWithTicker extends the lock three times in each TTL. It goes on after a failure, because only the release tells of a loss.
func extendWithTicker(mutex *redsync.Mutex) (stop func()) {
	ticker, stopped := time.NewTicker(ttl/3), make(chan struct{})
	var extender sync.WaitGroup
	extender.Go(func() {
		for {
			select {
			case <-ticker.C:
				_, _ = mutex.Extend()
			case <-stopped:
				return
			}
		}
	})
	return func() {
		ticker.Stop()
		close(stopped)
		extender.Wait()
	}
}
