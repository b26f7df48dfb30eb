package redlock_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

// The shared scenarios have the rules of a run. These tests cover what Go decides.

func stateOfLastRun(t *testing.T, c *redlock.Client) (state redlock.RunState) {
	t.Helper()
	eventually(t, "the run has ended", func() bool {
		found, err := c.Inspect(t.Context(), t.Name())
		is(t, err, nil)
		state = found.LastRun.State
		return state != redlock.RunRunning
	})
	return state
}

func TestHowAJobEndsDecidesWhetherItHasFailedOrWasStopped(t *testing.T) {
	failure := errors.New("the job's own error")
	for name, test := range map[string]struct {
		limit time.Duration
		job   func(work context.Context, cancel func(), c *redlock.Client) error
		want  redlock.RunState
	}{
		"error": {time.Hour, func(context.Context, func(), *redlock.Client) error { return failure }, redlock.RunFailed},
		"panic": {time.Hour, func(context.Context, func(), *redlock.Client) error { panic(failure) }, redlock.RunFailed},
		"deadline": {3 * time.Second, func(work context.Context, _ func(), _ *redlock.Client) error {
			<-work.Done()
			return work.Err()
		}, redlock.RunFailed},
		"error after a cancellation": {time.Hour, func(_ context.Context, cancel func(), _ *redlock.Client) error {
			cancel()
			return failure
		}, redlock.RunStopped},
		"error after a close": {time.Hour, func(_ context.Context, _ func(), c *redlock.Client) error {
			return errors.Join(failure, c.Close())
		}, redlock.RunStopped},
		"success after a cancellation": {time.Hour, func(_ context.Context, cancel func(), _ *redlock.Client) error {
			cancel()
			return nil
		}, redlock.RunDone},
		"success after a close": {time.Hour, func(_ context.Context, _ func(), c *redlock.Client) error { return c.Close() }, redlock.RunDone},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, other := client(t), client(t)
			ctx, cancel := context.WithTimeout(t.Context(), test.limit)
			defer cancel()
			func() {
				defer func() { _ = recover() }()
				_, _ = c.Once(ctx, t.Name(), time.Hour, func(work context.Context) error { return test.job(work, cancel, c) })
			}()
			if state := stateOfLastRun(t, other); state != test.want {
				t.Error(state)
			}
		})
	}
}

func TestAFailureJustBeforeACancellationLeavesTheRunToTheNextCall(t *testing.T) {
	for delay, isResumed := range map[time.Duration]bool{150 * time.Millisecond: true, time.Second: false} {
		synctest.Test(t, func(t *testing.T) {
			c, name, failure := client(t), t.Name()+delay.String(), errors.New("its child process was stopped")
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			_, err := c.Once(ctx, name, time.Hour, func(context.Context) error {
				time.AfterFunc(delay, cancel)
				return failure
			})
			is(t, err, failure)

			if ran, err := c.Once(t.Context(), name, time.Hour, doNothing, redlock.WithResume(), redlock.WithWait(0)); ran != isResumed {
				t.Error(delay, ran, err)
			}
		})
	}
}

func TestABusyLockInsideAJobIsNoSkip(t *testing.T) {
	c := client(t)
	ran, err := c.Once(t.Context(), t.Name(), time.Hour, func(ctx context.Context) error {
		return c.Do(ctx, t.Name(), doNothing, redlock.WithWait(0))
	})
	if is(t, err, redlock.ErrNotAcquired); !ran {
		t.Error("the job has run")
	}
}

func TestItsContextEndsTheWaitOfAStandby(t *testing.T) {
	c := client(t)
	_, err := c.Once(t.Context(), t.Name(), time.Hour, func(context.Context) error {
		_, err := client(t).Once(within(t, 200*time.Millisecond), t.Name(), time.Hour, doNothing)
		is(t, err, redlock.ErrCanceled)
		return nil
	})
	is(t, err, nil)
}

func TestItsContextEndsTheWaitForTheEndOfARunToBeRecorded(t *testing.T) {
	t.Parallel()
	for _, query := range []string{"", "?timeout=2s"} {
		p := newPausable(t, query)
		ctx, cancel := context.WithCancel(t.Context())
		_, err := p.Once(ctx, "job", time.Hour, func(context.Context) error {
			p.pause(t, "600000")
			time.AfterFunc(300*time.Millisecond, cancel)
			return nil
		}, redlock.WithTTL(time.Minute))
		is(t, err, nil)

		p.resume(t, "canceled")
		if found, err := p.Inspect(t.Context(), "job"); err != nil || found.LastRun.State != redlock.RunDone {
			t.Error(found, err)
		}
	}
}

func TestOnceRefusesWhatItCannotFollow(t *testing.T) {
	c := client(t)
	for _, every := range []time.Duration{0, -time.Hour, 3600} {
		_, err := c.Once(t.Context(), t.Name(), every, doNothing)
		if is(t, err, redlock.ErrInvalid); strings.Contains(err.Error(), "_ms") {
			t.Error(err)
		}
	}
	for _, option := range []redlock.LockOption{redlock.WithRetries(1), redlock.WithOnChange(func(bool) {}), redlock.WithMinHold(time.Second)} {
		_, err := c.Once(t.Context(), t.Name(), time.Hour, doNothing, option)
		is(t, err, redlock.ErrInvalid)
	}
	is(t, c.Do(t.Context(), t.Name(), doNothing, redlock.WithResume()), redlock.ErrInvalid)
	is(t, c.Lead(t.Context(), t.Name(), doNothing, redlock.WithRetryFailed()), redlock.ErrInvalid)
	is(t, redlock.AdvanceMemory(-time.Hour), redlock.ErrInvalid)
	is(t, c.Do(t.Context(), t.Name(), doNothing), nil)
}

func TestAStandbyInABubbleWaitsInFakeTimeUntilTheRunIsDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, begun, runs, ended := client(t), time.Now(), make(chan struct{}), make(chan error)
		go func() {
			_, err := c.Once(t.Context(), t.Name(), time.Hour, func(context.Context) error {
				close(runs)
				time.Sleep(time.Minute)
				return nil
			})
			ended <- err
		}()

		<-runs
		ran, err := c.Once(t.Context(), t.Name(), time.Hour, doNothing)
		if waited := time.Since(begun); ran || err != nil || waited < time.Minute || waited > 2*time.Minute {
			t.Error(ran, err, waited)
		}
		is(t, <-ended, nil)
	})
}
