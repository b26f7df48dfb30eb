package redlock_test

import (
	"context"
	"errors"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

// skips checks that TryDo does not call its function, and returns this error.
func skips(ctx context.Context, t *testing.T, c *redlock.Client, want error, options ...redlock.LockOption) {
	t.Helper()
	ran, err := c.TryDo(ctx, t.Name(), func(context.Context) error {
		t.Error("the function was called")
		return nil
	}, options...)
	if ran || !errors.Is(err, want) {
		t.Errorf("got %v, %v; want false, %v", ran, err, want)
	}
}

// runs checks that TryDo calls f once, and returns this error.
func runs(t *testing.T, c *redlock.Client, f func(context.Context) error, want error, options ...redlock.LockOption) {
	t.Helper()
	calls := 0
	ran, err := c.TryDo(t.Context(), t.Name(), func(ctx context.Context) error {
		calls++
		return f(ctx)
	}, options...)
	if !ran || calls != 1 || !errors.Is(err, want) {
		t.Errorf("got %v, %v after %d calls; want true, %v", ran, err, calls, want)
	}
}

func TestTryDoSkipsABusyLockAndWaitsOnlyIfAsked(t *testing.T) {
	c := client(t)
	held := lock(t, client(t), t.Name(), redlock.WithTTL(time.Minute))
	skips(t.Context(), t, c, nil)
	skips(t.Context(), t, c, nil, redlock.WithWait(20*time.Millisecond))
	time.AfterFunc(50*time.Millisecond, func() { held.Unlock() })
	runs(t, c, context.Cause, nil, redlock.WithWait(time.Minute))
	runs(t, c, context.Cause, nil)
}

func TestTryDoReportsABusyLockInsideItsFunction(t *testing.T) {
	c := client(t)
	runs(t, c, func(ctx context.Context) error {
		_, err := c.TryLock(ctx, t.Name())
		return err
	}, redlock.ErrNotAcquired)
}

// An errgroup cancels its context with the error of another goroutine, which may concern another lock.
func TestTryDoDoesNotMistakeTheCauseOfItsContextForABusyLock(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(redlock.ErrNotAcquired)
	skips(ctx, t, client(t), redlock.ErrCanceled)
}

func TestTryDoReportsEveryOtherFailureToLock(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	c := clientOf(t, []string{s.url()}, redlock.WithLogger(nil))
	skips(t.Context(), t, c, redlock.ErrInvalid, redlock.WithTTL(0))
	skips(t.Context(), t, c, redlock.ErrNoQuorum, redlock.WithTTL(time.Millisecond)) // It is free, but granted too late.
	s.kill()
	skips(t.Context(), t, c, redlock.ErrNoQuorum)
	c.Close()
	skips(t.Context(), t, c, redlock.ErrClosed)
}

func TestTryDoFollowsTheTestMode(t *testing.T) {
	failing, err := redlock.New(nil, redlock.WithTestMode(redlock.TestFail))
	is(t, err, nil)
	defer failing.Close()
	skips(t.Context(), t, failing, nil)

	c, err := redlock.New(nil, redlock.WithTestMode(redlock.TestBypass))
	is(t, err, nil)
	defer c.Close()
	runs(t, c, context.Cause, nil)
	runs(t, c, func(context.Context) error { return c.LoseLock(t.Name()) }, redlock.ErrLost)
}
