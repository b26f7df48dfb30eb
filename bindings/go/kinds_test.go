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

func TestSeveralNamesAreLockedTogetherOrNotAtAll(t *testing.T) {
	c, other, ctx := client(t), client(t), context.Background()
	a, b := t.Name()+"/a", t.Name()+"/b"
	lease, err := c.LockAll(ctx, []string{b, a, b}, redlock.WithFence())
	if err != nil {
		t.Fatal(err)
	}
	isTaken(t, other, a)
	isTaken(t, other, b)
	if err := other.UnlockToken(ctx, a, lease.Token()); err != nil {
		t.Error(err)
	}
	held := lock(t, c, b)
	_, err = other.LockAll(ctx, []string{a, b}, redlock.WithWait(0))
	is(t, err, redlock.ErrNotAcquired)
	if !strings.Contains(err.Error(), `"`+b+`" is held`) {
		t.Error(err)
	}
	_ = lock(t, other, a, redlock.WithWait(0)).Unlock()
	_ = held.Unlock()
	for _, names := range [][]string{nil, {a, ""}, {""}} {
		_, err = c.LockAll(ctx, names)
		is(t, err, redlock.ErrInvalid)
	}
}

func TestASharedLockExcludesOnlyWriters(t *testing.T) {
	c, other := client(t), client(t)
	reader := lock(t, c, t.Name(), redlock.WithShared())
	_ = lock(t, other, t.Name(), redlock.WithShared(), redlock.WithWait(0)).Unlock()
	isTaken(t, other, t.Name())
	_ = reader.Unlock()
	defer lock(t, other, t.Name()).Unlock()
	isTaken(t, c, t.Name(), redlock.WithShared())
	_, err := c.TryLock(context.Background(), t.Name(), redlock.WithShared(), redlock.WithFence())
	is(t, err, redlock.ErrInvalid)
}

func TestALimitLetsThatManyIn(t *testing.T) {
	c, limit := client(t), redlock.WithLimit(3)
	var leases []*redlock.Lease
	for range 3 {
		leases = append(leases, lock(t, client(t), t.Name(), limit))
	}
	isTaken(t, c, t.Name(), limit)
	_ = leases[1].Unlock()
	_ = lock(t, c, t.Name(), limit).Unlock()
	_ = leases[0].Unlock()
	_ = leases[2].Unlock()
	for _, n := range []int{-1, 0, 65} {
		_, err := c.TryLock(context.Background(), t.Name(), redlock.WithLimit(n))
		is(t, err, redlock.ErrInvalid)
	}
}

func TestALockThatWasNotUsedDoesNotKeepItsMinimum(t *testing.T) {
	c, other, minimum := client(t), client(t), redlock.WithMinHold(time.Minute)
	lease := lock(t, c, t.Name(), minimum)
	lease.DropMinHold()
	if err := lease.Unlock(); err != nil {
		t.Fatal(err)
	}
	_ = lock(t, other, t.Name(), redlock.WithWait(20*time.Second)).Unlock()
	lease.DropMinHold()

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
