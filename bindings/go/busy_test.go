package redlock_test

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

// compute starts goroutines that compute for this long. Each gets a time slice of 10 to 20 ms in its turn.
func compute(all *sync.WaitGroup, goroutines int, length time.Duration) {
	end := time.Now().Add(length)
	for range goroutines {
		all.Go(func() {
			for time.Now().Before(end) {
			}
		})
	}
}

// serve calls request at this interval, each time in a new goroutine, and returns when the last one has been started.
func serve(all *sync.WaitGroup, interval, length time.Duration, request func(number int)) {
	begun := time.Now()
	for number := range int(length / interval) {
		time.Sleep(time.Until(begun.Add(time.Duration(number) * interval)))
		all.Go(func() {
			request(number)
		})
	}
}

func doNothing(context.Context) error { return nil }

// Other calls make the poller yield, and each yield waits for all busy goroutines.
func TestALockIsKeptBesideBusyGoroutinesAndOtherCalls(t *testing.T) {
	const ttl, length = 5 * time.Second, 8 * time.Second
	// On a crowded machine, the interpreter of WebAssembly is too slow for these calls, whether the poller yields or not.
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	is(t, redlock.Precompile(), nil)

	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	c := clientOf(t, nodes()[:1])
	is(t, c.Do(t.Context(), t.Name(), func(context.Context) error {
		var all sync.WaitGroup
		compute(&all, 25, length)
		serve(&all, 25*time.Millisecond, length, func(number int) {
			if err := c.Do(t.Context(), fmt.Sprint(t.Name(), number), doNothing); err != nil {
				t.Error(err)
			}
		})
		all.Wait()
		return nil
	}, redlock.WithTTL(ttl)), nil)
}

func TestTheLibrarysThreadKeepsTheLockOfAStarvedProgram(t *testing.T) {
	const ttl = 3 * time.Second
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	c := client(t)
	if c.Backend() != "cgo" {
		t.Skip("WebAssembly has no thread")
	}
	is(t, c.Do(t.Context(), t.Name(), func(context.Context) error {
		var all sync.WaitGroup
		compute(&all, 1000, ttl+time.Second)
		all.Wait()
		return nil
	}, redlock.WithTTL(ttl)), nil)
}
