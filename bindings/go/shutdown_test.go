package redlock_test

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

const shortTTL = 3 * time.Second

func within(t *testing.T, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	t.Cleanup(cancel)
	return ctx
}

func logTo(log *lockedBuffer) redlock.Option {
	return redlock.WithLogger(slog.New(slog.NewTextHandler(log, nil)))
}

func TestShutdownExtendsTheLockOfAFunctionUntilItReturns(t *testing.T) {
	t.Parallel()
	c, other := client(t), client(t)
	work, finish := hold(c, t.Name(), redlock.WithTTL(shortTTL))
	down := make(chan error, 1)
	go func() { down <- c.Shutdown(within(t, time.Hour)) }()
	<-work.Done()
	// A second call that gives up does not take the time of the first one away.
	is(t, c.Shutdown(work), redlock.ErrUnknown)
	_, err := other.Lock(t.Context(), t.Name(), redlock.WithWait(2*shortTTL))
	if is(t, err, redlock.ErrNotAcquired); len(down) > 0 {
		t.Fatal("Shutdown has not waited: ", <-down)
	}
	is(t, finish(), redlock.ErrClosed)
	is(t, <-down, nil)
	isFree(t, other)
}

func TestShutdownGoesOnExtendingWhenItsContextEnds(t *testing.T) {
	t.Parallel()
	c, other := client(t), client(t)
	_, finish := hold(c, t.Name(), redlock.WithTTL(shortTTL))
	is(t, c.Shutdown(within(t, 100*time.Millisecond)), redlock.ErrUnknown, context.DeadlineExceeded)
	_, err := other.Lock(t.Context(), t.Name(), redlock.WithWait(2*shortTTL))
	is(t, err, redlock.ErrNotAcquired)
	is(t, finish(), redlock.ErrClosed)
	isFree(t, other)
}

func TestShutdownWithoutADeadlineFailsAfterTheTTL(t *testing.T) {
	t.Parallel()
	c := client(t)
	_, finish := hold(c, t.Name(), redlock.WithTTL(shortTTL))
	is(t, c.Shutdown(context.Background()), redlock.ErrUnknown)
	if err := finish(); !errors.Is(err, redlock.ErrClosed) || errors.Is(err, redlock.ErrLost) {
		t.Error(err)
	}
}

func TestShutdownDoesNotHideALoss(t *testing.T) {
	t.Parallel()
	type form func(*redlock.Client, context.Context, string, func(context.Context) error, ...redlock.LockOption) error
	for name, call := range map[string]form{"Do": (*redlock.Client).Do, "Lead": (*redlock.Client).Lead} {
		for _, when := range []string{"before", "during", "never"} {
			t.Run(name+"/"+when, func(t *testing.T) {
				t.Parallel()
				var log lockedBuffer
				c, other := client(t, logTo(&log)), client(t)
				loseIf := func(isDue bool) {
					if isDue {
						found, err := other.Inspect(t.Context(), t.Name())
						is(t, err, nil)
						is(t, other.UnlockToken(t.Context(), t.Name(), found.Token), nil)
						eventually(t, "the loss is logged", func() bool { return strings.Contains(log.String(), "lost") })
					}
				}
				down := make(chan error, 1)
				err := call(c, t.Context(), t.Name(), func(work context.Context) error {
					loseIf(when == "before")
					witness := lock(t, c, t.Name()+"/witness", redlock.WithTTL(time.Minute))
					go func() { down <- c.Shutdown(within(t, time.Hour)) }()
					<-witness.Done()
					<-work.Done()
					loseIf(when == "during")
					return nil
				})
				if is(t, err, redlock.ErrClosed); errors.Is(err, redlock.ErrLost) != (when != "never") {
					t.Error(err)
				}
				is(t, <-down, nil)
			})
		}
	}
}

func TestCloseIsNoLoss(t *testing.T) {
	t.Parallel()
	c := client(t)
	_, finish := hold(c, t.Name())
	is(t, c.Close(), nil)
	if err := finish(); !errors.Is(err, redlock.ErrClosed) || errors.Is(err, redlock.ErrLost) {
		t.Error(err)
	}
}

func TestShutdownWaitsForAFunctionThatHasShutDownItsClient(t *testing.T) {
	t.Parallel()
	c := client(t)
	work, finish := hold(c, t.Name())
	ended, cancel := context.WithCancel(work)
	cancel()
	is(t, c.Shutdown(ended), redlock.ErrUnknown)
	time.AfterFunc(100*time.Millisecond, func() { _ = finish() })
	is(t, c.Shutdown(within(t, time.Hour)), nil)
	isFree(t, client(t))
}

func TestShutdownReportsAnUnconfirmedRelease(t *testing.T) {
	t.Parallel()
	for _, limit := range []time.Duration{0, time.Second} {
		p := newPausable(t, "")
		lease := lock(t, p.Client, "job", redlock.WithTTL(time.Hour))
		p.pause(t, "600000")
		is(t, lease.UnlockContext(within(t, 0)), redlock.ErrCanceled)
		ctx := context.Background()
		if limit > 0 {
			ctx = within(t, limit)
		}
		is(t, p.Shutdown(ctx), redlock.ErrUnknown)
		is(t, p.Shutdown(context.Background()), redlock.ErrUnknown)
		if strings.Count(p.log.String(), "may stay taken") != 1 {
			t.Error(limit, p.log.String())
		}
	}
}

func TestShutdownLeavesALeaseToItsHolder(t *testing.T) {
	t.Parallel()
	c, other := client(t), client(t)
	lease := lock(t, c, t.Name(), redlock.WithTTL(time.Hour))
	is(t, c.Shutdown(within(t, time.Hour)), nil)
	is(t, context.Cause(lease.Context()), redlock.ErrClosed)
	_, err := other.Lock(t.Context(), t.Name(), redlock.WithWait(300*time.Millisecond))
	is(t, err, redlock.ErrNotAcquired)

	is(t, lease.Unlock(), redlock.ErrClosed)
	isFree(t, other)
}

func TestShutdownEndsTheExtensionOfALeaseAndThenItsConnections(t *testing.T) {
	t.Parallel()
	c := client(t, redlock.WithDefaultTTL(shortTTL), redlock.WithClientName("left-to-expire"))
	defer runtime.KeepAlive(lock(t, c, t.Name()))
	is(t, c.Shutdown(context.Background()), nil)
	isFree(t, client(t))
	eventually(t, "the connection is closed", func() bool { return !strings.Contains(clients(t), "name=left-to-expire") })
}

func TestCloseAfterShutdownGivesUpALease(t *testing.T) {
	t.Parallel()
	c := client(t, redlock.WithClientName("given-up"))
	lease := lock(t, c, t.Name(), redlock.WithTTL(time.Hour))
	is(t, errors.Join(c.Shutdown(t.Context()), c.Close(), c.Shutdown(t.Context())), nil)
	eventually(t, "the connection is closed", func() bool { return !strings.Contains(clients(t), "name=given-up") })
	is(t, client(t).UnlockToken(t.Context(), t.Name(), lease.Token()), nil)
}

func TestShutdownReportsAnUnconfirmedReleaseBesideALease(t *testing.T) {
	t.Parallel()
	p := newPausable(t, "")
	defer runtime.KeepAlive(lock(t, p.Client, "throttle", redlock.WithTTL(time.Hour)))
	lease := lock(t, p.Client, "job", redlock.WithTTL(time.Hour))
	p.pause(t, "600000")
	is(t, lease.UnlockContext(within(t, 0)), redlock.ErrCanceled)
	if is(t, p.Shutdown(within(t, time.Second)), redlock.ErrUnknown); strings.Count(p.log.String(), "may stay taken") != 1 {
		t.Error(p.log.String())
	}
}

func TestCloseExtendsOnlyTheLocksOfFunctions(t *testing.T) {
	t.Parallel()
	c, other := clientOf(t, nodes(), redlock.WithDefaultTTL(shortTTL)), client(t)
	_, finish := hold(c, t.Name(), redlock.WithTTL(shortTTL))
	lease := lock(t, c, t.Name()+"/lease")
	is(t, c.Close(), nil)
	is(t, lease.Unlock(), redlock.ErrClosed)

	is(t, lock(t, other, t.Name()+"/lease", redlock.WithWait(time.Minute)).Unlock(), nil)
	_, err := other.Lock(t.Context(), t.Name(), redlock.WithWait(time.Second))
	is(t, err, redlock.ErrNotAcquired)
	is(t, finish(), redlock.ErrClosed)
	isFree(t, other)
}

func TestCloseWaitsForAnEarlierReleaseWhileAFunctionRuns(t *testing.T) {
	t.Parallel()
	p := newPausable(t, "?timeout=1m")
	_, finish := hold(p.Client, "function")
	lease := lock(t, p.Client, "job", redlock.WithTTL(time.Hour))
	p.pause(t, "600000")
	is(t, lease.UnlockContext(within(t, time.Millisecond)), redlock.ErrCanceled)

	begun := time.Now()
	if is(t, p.Close(), nil); time.Since(begun) < time.Second {
		t.Error("Close has not waited for the release")
	}
	commandTo(t, p.url, "CLIENT", "UNPAUSE")
	is(t, finish(), redlock.ErrClosed)
	eventually(t, "both locks are free", func() bool { return commandTo(t, p.url, "DBSIZE") == ":0" })
}

func TestShutdownUsesItsTimeForAServerThatDoesNotAnswer(t *testing.T) {
	t.Parallel()
	p := newPausable(t, "")
	lease := lock(t, p.Client, "job", redlock.WithTTL(time.Hour))
	p.pause(t, "4000")
	is(t, lease.UnlockContext(within(t, 0)), redlock.ErrCanceled)
	is(t, p.Shutdown(within(t, time.Hour)), nil)
	if commandTo(t, p.url, "EXISTS", "job") != ":0" || strings.Contains(p.log.String(), "may stay taken") {
		t.Error("the lock was left behind: ", p.log.String())
	}
}

func TestShutdownIgnoresAFailedAttempt(t *testing.T) {
	t.Parallel()
	p := newPausable(t, "")
	is(t, p.WaitReady(t.Context()), nil)
	p.pause(t, "600000")
	_, err := p.Lock(t.Context(), "job", redlock.WithTTL(time.Hour), redlock.WithWait(0))
	is(t, err, redlock.ErrNoQuorum)
	is(t, p.Shutdown(within(t, time.Hour)), nil)
}

func TestShutdownOnlyWarnsIfTheReplicasHaveVanished(t *testing.T) {
	t.Parallel()
	for name, hasFailedAttempt := range map[string]bool{"alone": false, "after a failed attempt": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			port := freePort(t)
			master := newServer(t, "--bind", "127.0.0.1", "--port", port, "--repl-diskless-sync-delay", "0")
			replica := newServer(t, "--replicaof", "127.0.0.1", port)
			var log lockedBuffer
			c, err := redlock.New([]string{master.url()}, redlock.WithMinReplicas(1), logTo(&log))
			is(t, err, nil)
			lease := lock(t, c, "job", redlock.WithTTL(time.Hour), redlock.WithWait(time.Minute))
			replica.kill()
			is(t, lease.Unlock(), nil)
			if hasFailedAttempt {
				commandTo(t, master.url(), "CLIENT", "PAUSE", "600000", "WRITE")
				_, err = c.Lock(t.Context(), "other", redlock.WithTTL(time.Hour), redlock.WithWait(0))
				is(t, err, redlock.ErrNoQuorum)
			}
			if is(t, c.Shutdown(within(t, 4*time.Second)), nil); !strings.Contains(log.String(), "too few replicas have confirmed") {
				t.Error("no warning: ", log.String())
			}
		})
	}
}
