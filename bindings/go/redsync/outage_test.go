package redsync

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"
)

func missingServer(t *testing.T) Pool { return NewPool("unix://" + t.TempDir() + "/s") }

func expectOutage(t *testing.T, err error, isTimeout bool) {
	t.Helper()
	network, isFound := errors.AsType[net.Error](err)
	if !isFound || network.Timeout() != isTimeout || !errors.As(err, new(*RedisError)) || errors.Is(err, ErrFailed) {
		t.Errorf("%v has the net.Error %#v", err, network)
	}
}

func TestAServerThatIsDownGivesANetError(t *testing.T) {
	rs := New(missingServer(t))
	defer rs.Close()
	mutex := rs.NewMutex(name(t), WithValue("ours"))
	expectOutage(t, mutex.TryLock(), false)
	for _, call := range []func() (bool, error){mutex.Extend, mutex.Valid, mutex.Unlock} {
		_, err := call()
		expectOutage(t, err, false)
	}
}

func TestAServerThatHangsGivesATimeout(t *testing.T) {
	url, pause := pausableServer(t)
	connected, connecting := New(NewPool(url)), New(NewPool(url+"?dial_timeout=100ms"))
	defer connected.Close()
	defer connecting.Close()
	if err := connected.NewMutex(name(t)).Lock(); err != nil {
		t.Fatal(err)
	}
	pause(time.Minute)
	defer pause(0)
	expectOutage(t, connected.NewMutex(name(t)).TryLock(), true)
	expectOutage(t, connecting.NewMutex(name(t)).TryLock(), true)
}

func TestABusyLockIsNoNetError(t *testing.T) {
	rs, key := New(append(pools(t)[:2], missingServer(t))...), name(t)
	defer rs.Close()
	if err := rs.NewMutex(key, WithExpiry(time.Minute)).Lock(); err != nil {
		t.Fatal(err)
	}
	if err := rs.NewMutex(key).TryLock(); !errors.As(err, new(*ErrTaken)) || errors.As(err, new(net.Error)) {
		t.Error("with one node down:", err)
	}
}

func TestADeadlineDuringAnOutageIsANetError(t *testing.T) {
	url, pause := pausableServer(t)
	// With this expiry, the deadline comes before the node timeout.
	connected, expiry := New(NewPool(url)), WithExpiry(time.Minute)
	if err := connected.NewMutex(name(t)+"/other", expiry).Lock(); err != nil {
		t.Fatal(err)
	}
	pause(time.Minute)
	defer pause(0)
	for _, rs := range []*Redsync{connected, New(missingServer(t)), New(NewPool(url + "/0"))} {
		defer rs.Close()
		ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
		if err := rs.NewMutex(name(t), expiry).LockContext(ctx); !errors.As(err, new(net.Error)) {
			t.Error(err)
		}
		cancel()
	}
}

func TestAContextThatEndsASingleTryIsAFault(t *testing.T) {
	url, pause := pausableServer(t)
	rs, expiry := New(NewPool(url)), WithExpiry(time.Minute)
	defer rs.Close()
	if err := rs.NewMutex(name(t)+"/other", expiry).Lock(); err != nil {
		t.Fatal(err)
	}
	pause(time.Minute)
	defer pause(0)
	try, once := rs.NewMutex(name(t), expiry).TryLockContext, rs.NewMutex(name(t), expiry, WithTries(1)).LockContext
	for _, lock := range []func(context.Context) error{try, once} {
		ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
		expectOutage(t, lock(ctx), true)
		cancel()

		ctx, cancel = context.WithCancel(context.Background())
		cancel()
		if err := lock(ctx); errors.Is(err, ErrFailed) || !errors.Is(err, context.Canceled) || !errors.As(err, new(*RedisError)) {
			t.Error(err)
		}
	}
}
