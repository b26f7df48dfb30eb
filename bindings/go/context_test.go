package redlock_test

import (
	"context"
	"io"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

func TestTheContextOfALeaseEndsWithTheCallersOnlyOnRequest(t *testing.T) {
	c := client(t)
	ctx, cancel := context.WithCancelCause(context.Background())
	usual, err := c.Lock(ctx, t.Name()+" usual")
	is(t, err, nil)
	bound, err := c.Lock(ctx, t.Name(), redlock.WithCallerContext())
	is(t, err, nil)
	is(t, bound.Context().Err(), nil)
	cancel(io.EOF)
	is(t, usual.Context().Err(), nil)
	is(t, context.Cause(bound.Context()), io.EOF)
	isTaken(t, c, t.Name())
	is(t, usual.Unlock(), nil)
	is(t, bound.Unlock(), nil)

	bound = lock(t, c, t.Name(), redlock.WithCallerContext())
	is(t, bound.Unlock(), nil)
	is(t, context.Cause(bound.Context()), redlock.ErrReleased)
}

func TestAReleaseByTokenIsSentAlthoughItsContextHasEnded(t *testing.T) {
	c := client(t)
	lease := lock(t, c, t.Name(), redlock.WithTTL(time.Hour))
	lease.Detach()
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := c.UnlockToken(ctx, t.Name(), lease.Token()); err != nil {
		is(t, err, redlock.ErrCanceled, context.Canceled)
	}
	is(t, c.Close(), nil)
	isFree(t, client(t))
}
