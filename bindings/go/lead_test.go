package redlock_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

func TestTheFunctionRunsWhileItsClientLeadsAndItsErrorIsReturned(t *testing.T) {
	t.Parallel()
	for _, result := range []error{nil, errors.New("mine"), context.Canceled} {
		t.Run(fmt.Sprint(result), func(t *testing.T) {
			t.Parallel()
			c := client(t)
			var told []bool
			err := c.Lead(context.Background(), t.Name(), func(ctx context.Context) error {
				awaitExtensions(t, c, 2)
				found, err := c.Inspect(ctx, t.Name())
				if err != nil || !found.Held || ctx.Err() != nil || redlock.FenceFromContext(ctx) == 0 || !slices.Equal(told, []bool{true}) {
					t.Error(found, err, context.Cause(ctx), told)
				}
				return result
			}, redlock.WithTTL(6*time.Second), redlock.WithFence(), redlock.WithOnChange(func(leading bool) { told = append(told, leading) }))
			if err != result || !slices.Equal(told, []bool{true, false}) {
				t.Error(err, told)
			}
			isFree(t, c)
		})
	}
}

// isFree fails if the lock of the test is taken.
func isFree(t *testing.T, c *redlock.Client) {
	t.Helper()
	_ = lock(t, c, t.Name(), redlock.WithWait(30*time.Second)).Unlock()
}

func TestTheNextClientLeadsAsSoonAsTheFunctionEnds(t *testing.T) {
	clients := []*redlock.Client{client(t), client(t, redlock.WithRetryCount(0))}
	inside := make(chan struct{}, 1)
	var all sync.WaitGroup
	for i := range 6 {
		all.Add(1)
		go func() {
			defer all.Done()
			err := clients[i%2].Lead(context.Background(), t.Name(), func(context.Context) error {
				select {
				case inside <- struct{}{}:
				default:
					t.Error("two leaders")
				}
				time.Sleep(20 * time.Millisecond)
				<-inside
				return nil
			}, redlock.WithTTL(10*time.Minute))
			if err != nil {
				t.Error(err)
			}
		}()
	}
	all.Wait()
}

func TestALeaderWithoutNodesStopsInTimeAndLeadsAgain(t *testing.T) {
	t.Parallel()
	var log lockedBuffer
	c, signal := stoppable(t, redlock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	const ttl = 6 * time.Second
	turns := 0
	err := c.Lead(context.Background(), t.Name(), func(ctx context.Context) error {
		if turns++; turns == 2 {
			return nil
		}
		signal(syscall.SIGSTOP)
		defer signal(syscall.SIGCONT)
		began := time.Now()
		<-ctx.Done()
		if passed := time.Since(began); context.Cause(ctx) != redlock.ErrLost || passed >= ttl {
			t.Error(context.Cause(ctx), passed)
		}
		return ctx.Err()
	}, redlock.WithTTL(ttl))
	if err != nil || turns != 2 || !strings.Contains(log.String(), "no longer leading, because") || strings.Contains(log.String(), "<nil>") {
		t.Error(err, turns, log.String())
	}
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
