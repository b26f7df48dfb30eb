package redlock_test

import (
	"context"
	"fmt"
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
