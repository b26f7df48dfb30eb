package redlock

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/libredlock/libredlock/bindings/go/internal/capi"
)

// Otherwise the holder would work on, although nothing extends or watches its lock any more.
func TestLeasesEndWhenTheLibraryFails(t *testing.T) {
	c, err := New(strings.Split(os.Getenv("REDLOCK_TEST_NODES"), ","))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	lease, err := c.Lock(context.Background(), t.Name())
	if err != nil {
		t.Fatal(err)
	}
	c.engine.fail(capi.Internal)
	if cause := context.Cause(lease.Context()); cause != ErrInternal {
		t.Error(cause)
	}
	if err := lease.Unlock(); !errors.Is(err, ErrInternal) {
		t.Error(err)
	}
}

func TestShutdownReleasesALockThatWasFetchedButNotDispatched(t *testing.T) {
	for name, limit := range map[string]time.Duration{"with time": time.Minute, "without time": 0} {
		t.Run(name, func(t *testing.T) {
			c, other := connectedClient(t), connectedClient(t)
			resource, e := t.Name()+rand.Text(), c.engine
			// The test is a poller that is interrupted between its turn and the dispatch.
			becomePoller(e)
			go c.Lock(t.Context(), resource, WithTTL(time.Hour))
			batch := capi.NewBatch()
			defer batch.Free()
			e.handleMu.RLock()
			defer e.handleMu.RUnlock()
			grant := fetchResult(e, batch)
			defer e.dispatchEvent(grant)
			if !grant.Lease.Valid() {
				t.Fatal(grant.Failure)
			}

			ctx, cancel := context.WithTimeout(context.Background(), limit)
			defer cancel()
			go c.Shutdown(ctx)
			lease, err := other.Lock(t.Context(), resource, WithWait(20*time.Second))
			if err != nil {
				t.Fatal(err)
			}
			_ = lease.Unlock()
		})
	}
}

// fetchResult drives the library until an operation has ended, and dispatches nothing.
func fetchResult(e *engine, batch capi.Batch) capi.Event {
	for {
		count, _ := e.handle.Turn(callerPollMax, batch)
		for i := range count {
			if event := batch.Take(i); event.Kind == capi.EventDone {
				return event
			}
		}
	}
}

func TestAnOperationIsSentAlthoughThePollerDoesNotReturnFromItsYield(t *testing.T) {
	c, other := connectedClient(t), connectedClient(t)
	resource, e := t.Name()+rand.Text(), c.engine
	becomePoller(e)
	defer e.stopPolling()
	e.tablesMu.Lock()
	e.isGatheringSubmissions = true
	e.tablesMu.Unlock()

	go c.Do(t.Context(), resource, func(context.Context) error { return nil }, WithTTL(time.Minute))
	for end := time.Now().Add(20 * time.Second); ; time.Sleep(time.Millisecond) {
		found, err := other.Inspect(t.Context(), resource)
		if err == nil && found.Held {
			return
		}
		if time.Now().After(end) {
			t.Fatal("the request is not sent: ", err)
		}
	}
}

// In a busy process, each yield takes long. Calls would queue up without limit if the poller yielded after each batch.
func TestThePollerDispatchesAllResultsBeforeItYields(t *testing.T) {
	const calls = 3 * capi.BatchSize
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	c := connectedClient(t)
	prefix, e := t.Name()+rand.Text(), c.engine
	becomePoller(e)
	defer e.stopPolling()
	for number := range calls {
		go func() {
			if lease, err := c.Lock(t.Context(), fmt.Sprint(prefix, number), WithTTL(time.Minute)); err == nil {
				lease.Detach()
			}
		}()
	}
	for end := time.Now().Add(20 * time.Second); ; time.Sleep(time.Millisecond) {
		e.handle.Process()
		stats, err := c.Stats()
		if stats.Acquired == calls {
			break
		}
		if time.Now().After(end) {
			t.Fatal(stats, err)
		}
	}

	returned := make(chan int32, 1)
	go func() { returned <- e.pollForAll() }()
	left := 0
	for ; len(returned) == 0; runtime.Gosched() {
		e.tablesMu.Lock()
		if e.isGatheringSubmissions {
			left = max(left, len(e.ops))
		}
		e.tablesMu.Unlock()
	}
	if left > 0 || e.hasOperations() {
		t.Error("results that had to wait for a yield: ", left)
	}
}

// becomePoller keeps the engine's goroutine from driving the library.
func becomePoller(e *engine) {
	for !e.tryBecomePoller() {
		time.Sleep(time.Millisecond)
	}
}

// connectedClient returns a client of one server, which is closed when the test ends.
func connectedClient(t *testing.T) *Client {
	t.Helper()
	urls := strings.Split(os.Getenv("REDLOCK_TEST_NODES"), ",")[:1]
	c, err := New(urls, WithNodeTimeout(20*time.Second), WithConnectTimeout(5*time.Second), WithRestartGuard(GuardOff))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if err := c.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestACloseReleasesALockThatItsCallHasNotReturnedYet(t *testing.T) {
	for name, closeClient := range map[string]func(*Client){
		"Close":    func(c *Client) { c.Close() },
		"Shutdown": func(c *Client) { _ = c.Shutdown(t.Context()) },
	} {
		c, other := connectedClient(t), connectedClient(t)
		r := c.newRequest(t.Name()+rand.Text(), time.Hour, []LockOption{WithMinHold(time.Hour)})
		s := newLeaseState(t.Context(), c.engine, r)
		if err := c.engine.lock(t.Context(), r, s); err != nil {
			t.Fatal(err)
		}
		if closeClient(c); s.handOver() {
			t.Error(name, ": the call returns a lease that the close has released")
		}

		lease, err := other.Lock(t.Context(), r.Resource, WithWait(20*time.Second))
		if err != nil {
			t.Fatal(name, ": ", err)
		}
		_ = lease.Unlock()
	}
}

func TestACloseInTheMiddleOfUnlockIsNoLoss(t *testing.T) {
	for name, closeClient := range map[string]func(*Client){
		"Close":    func(c *Client) { c.Close() },
		"Shutdown": func(c *Client) { _ = c.Shutdown(t.Context()) },
	} {
		c, err := New(strings.Split(os.Getenv("REDLOCK_TEST_NODES"), ","), WithNodeTimeout(2*time.Second), WithRestartGuard(GuardOff))
		if err != nil {
			t.Fatal(err)
		}
		// Close releases nothing, so each run needs a name of its own.
		lease, err := c.Lock(t.Context(), t.Name()+rand.Text(), WithTTL(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		// This is the first step of Unlock.
		lease.state.end(ErrReleased, nil)
		closeClient(c)
		if err := lease.Unlock(); !errors.Is(err, ErrClosed) || errors.Is(err, ErrLost) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
