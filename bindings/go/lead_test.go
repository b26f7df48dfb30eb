package redlock_test

import (
	"context"
	"errors"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

func TestALeaderThatWasNotStoppedMayReturnTheErrorOfAContext(t *testing.T) {
	c := client(t)
	if err := c.Lead(context.Background(), t.Name(), func(context.Context) error { return context.Canceled }); err != context.Canceled {
		t.Error(err)
	}
	isFree(t, c)
}

// isFree fails if the lock of the test is taken.
func isFree(t *testing.T, c *redlock.Client) {
	t.Helper()
	_ = lock(t, c, t.Name(), redlock.WithWait(30*time.Second)).Unlock()
}

func TestTheEndOfTheContextEndsALeaderAndACampaign(t *testing.T) {
	c, mine := client(t), errors.New("mine")
	ctx, cancel := context.WithCancelCause(context.Background())
	ended, leading := make(chan error), make(chan struct{}, 2)
	for _, isGraceful := range []bool{true, false} {
		go func() {
			ended <- c.Lead(ctx, t.Name(), func(ctx context.Context) error {
				leading <- struct{}{}
				<-ctx.Done()
				if isGraceful {
					return nil
				}
				return ctx.Err()
			}, redlock.WithTTL(10*time.Minute))
		}()
	}
	<-leading
	cancel(mine)
	for range 2 {
		is(t, <-ended, redlock.ErrCanceled, context.Canceled, mine)
	}
	isFree(t, c)
}

func TestOptionsThatDoNotFitACallAreRefused(t *testing.T) {
	c := client(t)
	idle := func(context.Context) error { return nil }
	for _, option := range []redlock.LockOption{redlock.WithWait(0), redlock.WithRetries(3), redlock.WithTTL(0), redlock.WithShared(),
		redlock.WithLimit(2)} {
		is(t, c.Lead(context.Background(), t.Name(), idle, option), redlock.ErrInvalid)
	}
	_, err := c.Lock(context.Background(), t.Name(), redlock.WithOnChange(func(bool) {}))
	is(t, err, redlock.ErrInvalid)
}

func TestAPanicOfALeaderReleasesTheLock(t *testing.T) {
	c := client(t)
	func() {
		defer func() { _ = recover() }()
		_ = c.Lead(context.Background(), t.Name(), func(context.Context) error { panic("mine") }, redlock.WithTTL(10*time.Minute))
	}()
	isFree(t, c)
}
