package redlock_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

// isTaken fails unless another client is refused.
func isTaken(t *testing.T, c *redlock.Client, name string, options ...redlock.LockOption) {
	t.Helper()
	lease, err := c.TryLock(context.Background(), name, options...)
	if err == nil {
		_ = lease.Unlock()
	}
	is(t, err, redlock.ErrNotAcquired)
}

func TestEmptyListsOfNamesAndNegativeLimitsAreRefused(t *testing.T) {
	c := client(t)
	for _, names := range [][]string{nil, {t.Name(), ""}, {""}} {
		_, err := c.LockAll(context.Background(), names)
		is(t, err, redlock.ErrInvalid)
	}
	_, err := c.TryLock(context.Background(), t.Name(), redlock.WithLimit(-1))
	is(t, err, redlock.ErrInvalid)
}

func TestALockThatWasNotUsedDoesNotKeepItsMinimum(t *testing.T) {
	c, other, minimum := client(t), client(t), redlock.WithMinHold(time.Minute)
	released := lock(t, c, t.Name())
	is(t, released.Unlock(), nil)
	released.DropMinHold()

	// Whoever gives up may get the lock at the same moment.
	for round := range 200 {
		name := fmt.Sprint(t.Name(), round)
		ctx, cancel := context.WithTimeout(context.Background(), time.Duration(round)*5*time.Microsecond)
		lease, err := c.Lock(ctx, name, minimum)
		cancel()
		if err == nil {
			lease.DropMinHold()
			_ = lease.Unlock()
		}
		_ = lock(t, other, name, redlock.WithWait(20*time.Second)).Unlock()
	}
}

// letWriterWait starts a writer, and returns when it keeps new readers out. The channel gets the result of its call.
func letWriterWait(t *testing.T) <-chan error {
	t.Helper()
	other, written := client(t), make(chan error, 1)
	go func() { written <- other.Do(t.Context(), t.Name(), doNothing) }()
	eventually(t, "the writer waits", func() bool {
		ran, err := other.TryDo(t.Context(), t.Name(), doNothing, redlock.WithShared())
		return !ran && err == nil
	})
	return written
}

func TestAReadLockInsideAReaderPassesAWaitingWriter(t *testing.T) {
	c, shared := client(t), redlock.WithShared()
	var written <-chan error
	is(t, c.Do(t.Context(), t.Name(), func(ctx context.Context) error {
		written = letWriterWait(t)
		_, err := c.TryLock(ctx, t.Name(), shared, redlock.WithAlso(t.Name()+"/not held"))
		is(t, err, redlock.ErrNotAcquired)
		return c.Do(ctx, t.Name(), func(ctx context.Context) error {
			return c.Do(ctx, t.Name(), doNothing, shared, redlock.WithWait(20*time.Second))
		}, shared, redlock.WithWait(20*time.Second))
	}, shared), nil)
	is(t, <-written, nil)
}

func TestAReadLockInsideSeveralReadersOfItsNamesPassesAWaitingWriter(t *testing.T) {
	c, shared, other := client(t), redlock.WithShared(), t.Name()+"/other"
	outer := lock(t, c, t.Name(), shared)
	inner, err := c.Lock(outer.Context(), other, shared)
	is(t, err, nil)

	written := letWriterWait(t)
	is(t, c.Do(inner.Context(), t.Name(), doNothing, shared, redlock.WithAlso(other), redlock.WithWait(20*time.Second)), nil)
	is(t, inner.Unlock(), nil)
	is(t, outer.Unlock(), nil)
	is(t, <-written, nil)
}

func TestANestedReaderThatOutlivesItsOuterOneLetsNobodyPass(t *testing.T) {
	c, shared := client(t), redlock.WithShared()
	outer := lock(t, c, t.Name(), shared)
	inner, err := c.Lock(outer.Context(), t.Name(), shared)
	is(t, err, nil)
	is(t, outer.Unlock(), nil)

	written := letWriterWait(t)
	_, err = c.TryLock(inner.Context(), t.Name(), shared)
	is(t, err, redlock.ErrNotAcquired)
	is(t, inner.Unlock(), nil)
	is(t, <-written, nil)
}

func TestOnlyAnyTokenForcesAKeyThatMayBeData(t *testing.T) {
	c := client(t)
	command(t, "SET", t.Name(), "an-order")
	_, err := c.ForceUnlock(t.Context(), t.Name())
	if is(t, err, redlock.ErrConfig); !strings.Contains(err.Error(), "use ForceUnlockAnyToken") {
		t.Error(err)
	}
	if removed, err := c.ForceUnlockAnyToken(t.Context(), t.Name()); removed != 1 {
		t.Error(removed, err)
	}
}
