package redlock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

// inBubbles runs a test with a client that was created outside the bubble, and with one that was created inside.
func inBubbles(t *testing.T, test func(*testing.T, *redlock.Client)) {
	outer := client(t)
	synctest.Test(t, func(t *testing.T) { test(t, outer) })
	synctest.Test(t, func(t *testing.T) { test(t, client(t)) })
}

func TestFakeTimePassesWhileOneGoroutineWaitsForAnother(t *testing.T) {
	inBubbles(t, func(t *testing.T, c *redlock.Client) {
		begun, holds, ended := time.Now(), make(chan struct{}), make(chan error)
		go func() {
			ended <- c.Do(t.Context(), t.Name(), func(ctx context.Context) error {
				close(holds)
				select {
				case <-time.After(5 * time.Minute):
				case <-ctx.Done():
				}
				return ctx.Err()
			})
		}()
		<-holds
		_, err := c.Lock(t.Context(), t.Name(), redlock.WithWait(time.Minute))
		if is(t, err, redlock.ErrNotAcquired); time.Since(begun) != time.Minute {
			t.Error(time.Since(begun))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err = c.Lock(ctx, t.Name())
		is(t, err, redlock.ErrCanceled, context.DeadlineExceeded)
		lease := lock(t, c, t.Name())
		if passed := time.Since(begun); passed < 5*time.Minute || passed > 6*time.Minute || lease.Remaining() <= 0 {
			t.Error(passed, lease.Remaining())
		}
		is(t, lease.Unlock(), nil)
		is(t, <-ended, nil)
	})
}

func TestALockInMemoryExpiresInRealTimeOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		url := []string{newNodeInMemory()}
		one, other := clientOf(t, url), clientOf(t, url)
		lock(t, one, "long", redlock.WithTTL(time.Minute)).Detach()
		lock(t, one, "short", redlock.WithTTL(500*time.Millisecond)).Detach()
		_, err := other.Lock(t.Context(), "long", redlock.WithWait(5*time.Minute))
		is(t, err, redlock.ErrNotAcquired)
		eventually(t, "the expiry", func() bool { return askInMemory(t, other, "EXISTS", "short") == 0 })
	})
}

func TestALossReachesABubble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lost := make(chan error)
		c := client(t, redlock.WithObserver(redlock.Observer{Lost: func(_ string, why error) { lost <- why }}))
		err := c.Do(t.Context(), t.Name(), func(ctx context.Context) error {
			command(t, "DEL", t.Name())
			<-ctx.Done()
			return nil
		})
		is(t, err, redlock.ErrLost)
		is(t, <-lost, redlock.ErrLost)
	})
}

func TestFakeTimePassesWhileShutdownWaitsForALeader(t *testing.T) {
	inBubbles(t, func(t *testing.T, c *redlock.Client) {
		leads, ended := make(chan struct{}), make(chan error, 1)
		go func() {
			ended <- c.Lead(t.Context(), t.Name(), func(ctx context.Context) error {
				close(leads)
				<-ctx.Done()
				time.Sleep(time.Minute)
				return nil
			}, redlock.WithTTL(10*time.Minute))
		}()
		<-leads
		is(t, c.Shutdown(t.Context()), nil)
		is(t, <-ended, redlock.ErrClosed)
	})
}

func TestALeaseMayOutliveItsBubble(t *testing.T) {
	c := client(t)
	var lease *redlock.Lease
	synctest.Test(t, func(t *testing.T) {
		lease = lock(t, c, t.Name())
		lease.Done()
	})
	is(t, c.Shutdown(context.Background()), nil)
	is(t, lease.Err(), redlock.ErrClosed)
}

func TestATestModeWorksInABubble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := client(t, redlock.WithTestMode(redlock.TestBypass))
		err := c.Do(t.Context(), t.Name(), func(ctx context.Context) error {
			time.AfterFunc(time.Minute, func() { is(t, c.LoseLock(t.Name()), nil) })
			<-ctx.Done()
			return nil
		})
		is(t, err, redlock.ErrLost)
	})
}

func TestResetMemoryWorksInABubble(t *testing.T) {
	url := newNodeInMemory()
	c := clientOf(t, []string{url})
	for range 2 {
		synctest.Test(t, func(t *testing.T) {
			lock(t, c, "job", redlock.WithWait(0), redlock.WithTTL(time.Minute)).Detach()
			is(t, redlock.ResetMemory(url), nil)
		})
	}
}
