package redlock_test

import (
	"context"
	"strings"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

// Without cgo, no compiler checks that the library has a function for each.
func TestTheLibraryKnowsEveryOption(t *testing.T) {
	c, err := connect(t, []string{newServer(t, "--requirepass", "secret").url()}, redlock.WithLogin("default", "secret"),
		redlock.WithStallTimeout(time.Minute), redlock.WithRetryDelay(time.Second, time.Second), redlock.WithRetryCount(-1),
		redlock.WithDriftPPM(200_000), redlock.WithKeyPrefix("a\x00b"), redlock.WithMaxTTL(time.Hour), redlock.WithWake(false),
		redlock.WithQueue(false), redlock.WithProtocol(2), redlock.WithAvoidLua(false), redlock.WithClientName("name"),
		redlock.WithLabel("label"))
	is(t, err, nil)
	lease := lock(t, c, t.Name())
	if left := lease.Remaining(); left > 9*time.Second {
		t.Error("the drift does not count: ", left)
	}
	is(t, lease.Unlock(), nil)
}

// Without cgo, all locks of a client are described in one request of the library.
func TestALockInheritsNoOptionFromTheOneBefore(t *testing.T) {
	c, ctx := client(t), context.Background()
	also := t.Name() + " also"
	for _, options := range [][]redlock.LockOption{
		{redlock.WithToken("mine"), redlock.WithFence(), redlock.WithTTL(time.Hour), redlock.WithAlso(also)},
		{redlock.WithShared()},
		{redlock.WithLimit(2)},
		{redlock.WithMinHold(time.Hour)},
		{redlock.WithToken("mine"), redlock.WithTTL(time.Hour), redlock.WithLimit(129)},
	} {
		if before, err := c.Lock(ctx, t.Name()+" before", options...); err == nil {
			before.DropMinHold()
			is(t, before.Unlock(), nil)
		}
		lease := lock(t, c, t.Name(), redlock.WithWait(0))
		if lease.Token() == "mine" || lease.Fence() != 0 || lease.Remaining() > redlock.DefaultTTL {
			t.Error(lease.Token(), lease.Fence(), lease.Remaining())
		}
		isTaken(t, c, t.Name())
		is(t, lock(t, c, also, redlock.WithWait(0)).Unlock(), nil)
		is(t, lease.Unlock(), nil)
	}
}

func TestAServerWithoutReplicasGrantsNoLockThatNeedsOne(t *testing.T) {
	t.Parallel()
	// The master waits for half of the node timeout.
	c, err := connect(t, []string{newServer(t).url()}, redlock.WithMinReplicas(1), redlock.WithNodeTimeout(4*time.Second))
	is(t, err, nil)
	_, err = c.TryLock(context.Background(), t.Name())
	if is(t, err, redlock.ErrNoQuorum); !strings.Contains(err.Error(), "0 of 1 replicas") {
		t.Error(err)
	}
}
