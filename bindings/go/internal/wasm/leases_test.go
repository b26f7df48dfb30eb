//go:build !cgo || redlock_wasm

package wasm_test

import (
	"context"
	"errors"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
	"github.com/libredlock/libredlock/bindings/go/internal/wasm"
)

func hold(t *testing.T) (*redlock.Client, *redlock.Lease) {
	c, err := redlock.New(strings.Split(os.Getenv("REDLOCK_TEST_NODES"), ","), redlock.WithNodeTimeout(2*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	lease, err := c.Lock(context.Background(), t.Name()+time.Now().String(), redlock.WithTTL(10*time.Minute), redlock.WithoutWatch())
	if err != nil {
		t.Fatal(err)
	}
	return c, lease
}

func endsWith(t *testing.T, lease *redlock.Lease, cause error) {
	t.Helper()
	select {
	case <-lease.Done():
	case <-time.After(30 * time.Second):
	}
	if context.Cause(lease.Context()) != cause || lease.Remaining() != 0 {
		t.Error(context.Cause(lease.Context()), lease.Remaining())
	}
}

// Go's timers know nothing of the hour. On some systems only the wall clock does.
func TestALeaseEndsWhileTheMachineSleeps(t *testing.T) {
	for _, boot := range []time.Duration{time.Hour, 0} {
		_, lease := hold(t)
		// Its keys expire, and it hears nothing of that.
		other, _ := hold(t)
		err := other.UnlockToken(context.Background(), lease.Resource(), lease.Token())
		if time.Sleep(300 * time.Millisecond); err != nil || lease.Err() != nil {
			t.Fatal(err, lease.Err())
		}
		wasm.BootAheadNs.Add(int64(boot))
		wasm.WallAheadNs.Add(int64(time.Hour))
		endsWith(t, lease, redlock.ErrLost)
	}
}

func TestACloseDoesNotHideThatALeaderHasSleptThroughItsDeadline(t *testing.T) {
	c, _ := hold(t)
	closeAfterWork := redlock.WithOnChange(func(isLeading bool) {
		if !isLeading {
			c.Close()
		}
	})
	err := c.Lead(t.Context(), t.Name()+time.Now().String(), func(context.Context) error {
		wasm.BootAheadNs.Add(int64(time.Hour))
		wasm.WallAheadNs.Add(int64(time.Hour))
		return nil
	}, closeAfterWork)
	if !errors.Is(err, redlock.ErrClosed) {
		t.Error(err)
	}
}

func TestLeasesAndWaitersGoOnWhenTheCodeIsReplaced(t *testing.T) {
	c, lease := hold(t)
	alternate := wasm.Alternate()
	var workers sync.WaitGroup
	var inside, done atomic.Int32
	// The memory grows for it.
	name := strings.Repeat("n", 50_000) + lease.Resource()
	for range 4 {
		workers.Go(func() {
			for range 10 {
				err := c.Do(context.Background(), name, func(context.Context) error {
					if inside.Add(1) != 1 {
						t.Error("two holders")
					}
					alternate()
					inside.Add(-1)
					done.Add(1)
					return nil
				})
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	workers.Wait()
	if err := lease.Unlock(); err != nil || done.Load() != 40 {
		t.Error(err, done.Load())
	}
}

func TestATrapEndsTheLeasesAndNotTheProgram(t *testing.T) {
	c, lease := hold(t)
	wasm.IsClockBroken.Store(true)
	endsWith(t, lease, redlock.ErrInternal)
	wasm.IsClockBroken.Store(false)
	_, err := c.Lock(context.Background(), t.Name())
	if !errors.Is(err, redlock.ErrInternal) || !errors.Is(lease.Unlock(), redlock.ErrInternal) {
		t.Error(err)
	}
	if _, err = c.Stats(); !errors.Is(err, redlock.ErrInternal) || !strings.Contains(err.Error(), "a bug made for this test") {
		t.Error(err)
	}
	if _, lease = hold(t); lease.Unlock() != nil {
		t.Error("another client has failed too")
	}
}

func heap() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

func TestLocksErrorsAndClosedClientsLeaveNothingBehind(t *testing.T) {
	c, held := hold(t)
	defer held.Unlock()
	ctx, long := context.Background(), strings.Repeat("n", 5000)
	bytes, goroutines := heap(), runtime.NumGoroutine()
	for i := range 1000 {
		err := c.Do(ctx, long, func(context.Context) error { return c.UnlockToken(ctx, t.Name(), "of another") })
		if !errors.Is(err, redlock.ErrLost) {
			t.Fatal(err)
		}
		if i%50 == 0 {
			other, lease := hold(t)
			lease.Unlock()
			other.Close()
		}
	}
	for end := time.Now().Add(10 * time.Second); heap() > bytes+3<<20 || runtime.NumGoroutine() > goroutines+5; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal(heap()-bytes, "bytes and", runtime.NumGoroutine()-goroutines, "goroutines")
		}
	}
}
