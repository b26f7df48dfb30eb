package redsync

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

func TestMain(m *testing.M) {
	// The servers may have to wait long for a processor. A parameter takes precedence over the timeout factor.
	const patience = "?timeout=2s&connect_timeout=5s"
	if nodes := os.Getenv("REDLOCK_NODES"); nodes != "" {
		os.Setenv("REDLOCK_NODES", strings.ReplaceAll(nodes, ",", patience+",")+patience)
	}
	m.Run()
}

func pools(t *testing.T) []Pool {
	t.Helper()
	nodes := os.Getenv("REDLOCK_NODES")
	if nodes == "" {
		t.Fatal("REDLOCK_NODES names no servers: tools/servers run 5 -- go test ./...")
	}
	var all []Pool
	for url := range strings.SplitSeq(nodes, ",") {
		all = append(all, NewPool(url))
	}
	return all
}

func newRedsync(t *testing.T) *Redsync {
	rs := New(pools(t)...)
	t.Cleanup(func() { rs.Close() })
	return rs
}

func name(t *testing.T) string { return fmt.Sprintf("%s-%d", t.Name(), time.Now().UnixNano()) }

func TestNothingPrintedShowsAPassword(t *testing.T) {
	url := "unix://" + t.TempDir() + "/none?pass=secret"
	for _, pool := range []Pool{NewPool(url), NewPoolLike(url, redlock.WithLabel("printed"))} {
		rs := New(pool)
		mutex := rs.NewMutex(name(t), WithTries(1))
		for _, value := range []any{pool, &pool, rs, mutex, mutex.Lock()} {
			// A verb that does not fit makes fmt follow a pointer that it would otherwise show as an address.
			for _, verb := range []string{"%v", "%+v", "%#v", "%s"} {
				if text := fmt.Sprintf(verb, value); strings.Contains(text, "secret") {
					t.Error(text)
				}
			}
		}
	}
}

func TestARedsyncForEveryRequestNeedsFewDescriptors(t *testing.T) {
	descriptors := func() int {
		open, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			t.Fatal(err)
		}
		return len(open)
	}
	before, key := descriptors(), name(t)
	for range 200 {
		mutex := New(pools(t)...).NewMutex(key)
		if err := mutex.Lock(); err != nil {
			t.Fatal(err)
		}
		if _, err := mutex.Unlock(); err != nil {
			t.Fatal(err)
		}
	}
	if after := descriptors(); after > before+60 {
		t.Errorf("%d descriptors, %d before", after, before)
	}
}

func TestAContextThatEndsDuringTheWaitIsAFailure(t *testing.T) {
	rs, key := newRedsync(t), name(t)
	if err := rs.NewMutex(key).Lock(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	err := rs.NewMutex(key).LockContext(ctx)
	if !errors.Is(err, ErrFailed) || !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
}

func TestAMutexWithAnEmptyValueCanBeUnlocked(t *testing.T) {
	mutex := newRedsync(t).NewMutex(name(t), WithGenValueFunc(func() (string, error) { return "", nil }))
	if err := mutex.Lock(); err != nil {
		t.Fatal(err)
	}
	if ok, err := mutex.Unlock(); !ok || err != nil {
		t.Error(ok, err)
	}
}

func TestMutexesExcludeEachOther(t *testing.T) {
	rs := newRedsync(t)
	key := name(t)
	var inside, turns atomic.Int32
	var group sync.WaitGroup
	for range 8 {
		group.Go(func() {
			mutex := rs.NewMutex(key, WithExpiry(20*time.Second), WithTries(1000))
			for range 10 {
				if err := mutex.Lock(); err != nil {
					t.Error(err)
					return
				}
				if inside.Add(1) != 1 {
					t.Error("two holders")
				}
				turns.Add(1)
				inside.Add(-1)
				if ok, err := mutex.Unlock(); !ok || err != nil {
					t.Errorf("%v, %v", ok, err)
				}
			}
		})
	}
	group.Wait()
	if turns.Load() != 80 {
		t.Errorf("%d turns", turns.Load())
	}
}

func TestALockThatIsTakenSaysWhere(t *testing.T) {
	rs := newRedsync(t)
	holder, other := rs.NewMutex(name(t)), rs.NewMutex("")
	*other = *holder
	if err := holder.Lock(); err != nil {
		t.Fatal(err)
	}
	if len(holder.Value()) != 24 || !holder.Until().After(time.Now().Add(5*time.Second)) || holder.Until().After(time.Now().Add(8*time.Second)) {
		t.Errorf("%q until %v", holder.Value(), holder.Until())
	}
	err := other.TryLock()
	taken, isFound := errors.AsType[*ErrTaken](err)
	if !isFound || len(taken.Nodes) < 3 || !errors.Is(err, ErrFailed) {
		t.Errorf("%v", err)
	}
	if ok, err := holder.Valid(); !ok || err != nil {
		t.Errorf("%v, %v", ok, err)
	}
	if ok, err := other.Valid(); ok || err != nil {
		t.Errorf("%v, %v", ok, err)
	}
	// Another mutex with the value is the holder's equal.
	equal := rs.NewMutex(holder.Name(), WithValue(holder.Value()))
	if ok, err := equal.Extend(); !ok || err != nil {
		t.Errorf("%v, %v", ok, err)
	}
	if ok, err := equal.Unlock(); !ok || err != nil {
		t.Errorf("%v, %v", ok, err)
	}
	if ok, err := holder.Unlock(); ok || !errors.Is(err, ErrLockAlreadyExpired) {
		t.Errorf("%v, %v", ok, err)
	}
	ok, err := holder.Extend()
	if ok || !errors.Is(err, ErrExtendFailed) || errors.Is(err, ErrFailed) {
		t.Errorf("%v, %v", ok, err)
	}
	if taken, isFound := errors.AsType[*ErrTaken](err); !isFound || len(taken.Nodes) < 3 {
		t.Errorf("%T: %v", err, err)
	}
}

func TestOneTryIsOneAttemptAlsoIfTheVotesAreSplit(t *testing.T) {
	mutex := newRedsync(t).NewMutex(name(t))
	for _, pool := range pools(t)[2:] {
		rival := New(pool)
		defer rival.Close()
		if err := rival.NewMutex(mutex.Name()).Lock(); err != nil {
			t.Fatal(err)
		}
	}
	client, err := mutex.client()
	if err != nil {
		t.Fatal(err)
	}
	before, _ := client.Stats()
	for range 5 {
		if err := mutex.TryLock(); !errors.Is(err, ErrFailed) {
			t.Fatal(err)
		}
	}
	if after, err := client.Stats(); err != nil || after.Attempts != before.Attempts+5 {
		t.Errorf("%d attempts, %v", after.Attempts-before.Attempts, err)
	}
}

func TestAnExpiredLockIsTakenBackWhereAskedFor(t *testing.T) {
	rs := newRedsync(t)
	plain := rs.NewMutex(name(t), WithExpiry(200*time.Millisecond))
	again := rs.NewMutex(name(t)+"-again", WithExpiry(200*time.Millisecond), WithSetNXOnExtend())
	for _, mutex := range []*Mutex{plain, again} {
		if err := mutex.Lock(); err != nil {
			t.Fatal(err)
		}
		mutex.expiry = time.Minute // Extending must not have to be fast.
	}
	time.Sleep(400 * time.Millisecond)
	if ok, err := plain.Extend(); ok || err == nil {
		t.Errorf("%v, %v", ok, err)
	}
	if ok, err := again.Extend(); !ok || err != nil {
		t.Errorf("%v, %v", ok, err)
	}
}

func TestAnyExpiryWorksAndFewClientsAreMade(t *testing.T) {
	rs := newRedsync(t)
	for i := range 100 {
		mutex := rs.NewMutex(name(t), WithExpiry(3*time.Second+time.Duration(i*i*i)*10*time.Second))
		if err := mutex.Lock(); err != nil {
			t.Fatal(i, err)
		}
		if ok, err := mutex.Unlock(); !ok || err != nil {
			t.Fatal(i, ok, err)
		}
	}
	if count := len(rs.clients.byTimeout); count > 12 {
		t.Error(count, "clients")
	}
}

// redsync has no Close, so programs written for it leave this to the garbage collector.
func TestForgottenClientsAreClosed(t *testing.T) {
	var log bytes.Buffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	clients := func() *clients {
		rs := New(pools(t)...)
		mutex := rs.NewMutex(name(t))
		if err := mutex.Lock(); err != nil {
			t.Fatal(err)
		}
		if ok, err := mutex.Unlock(); !ok || err != nil {
			t.Fatal(ok, err)
		}
		return rs.clients
	}()
	left := func() int {
		clients.Lock()
		defer clients.Unlock()
		return len(clients.byTimeout)
	}
	for end := time.Now().Add(10 * time.Second); left() > 0; time.Sleep(10 * time.Millisecond) {
		if runtime.GC(); time.Now().After(end) {
			t.Fatal(left(), "clients are open")
		}
	}
	if log.Len() > 0 {
		t.Error(log.String())
	}
}

func TestATakenLockIsToldAsInRedsync(t *testing.T) {
	rs, key := newRedsync(t), name(t)
	holder := rs.NewMutex(key)
	if err := holder.Lock(); err != nil {
		t.Fatal(err)
	}
	defer holder.Unlock()
	err := rs.NewMutex(key).TryLock()
	if _, ok := err.(*ErrTaken); !ok || !errors.Is(err, ErrFailed) {
		t.Errorf("%T: %v", err, err)
	}
	detail, isFound := errors.AsType[*redlock.Error](err)
	if !isFound || len(detail.Nodes) == 0 {
		t.Errorf("no outcomes: %v", err)
	}
}

func TestTriesAreWaitedForAndCostNothing(t *testing.T) {
	calls := 0
	mutex := New().NewMutex("delays", WithRetryDelayFunc(func(int) time.Duration { calls++; return time.Second }))
	if sum := mutex.wait(32); sum != 31*time.Second {
		t.Error(sum)
	}
	calls = 0
	if sum := mutex.wait(1_000_001); sum != 1_000_000*time.Second || calls > delaysAsked {
		t.Error(sum, calls)
	}
	if sum := mutex.wait(1 << 62); sum <= 1_000_000*time.Second {
		t.Error(sum)
	}
}

func TestAContextEndsAWait(t *testing.T) {
	rs := newRedsync(t)
	holder := rs.NewMutex(name(t), WithExpiry(30*time.Second))
	if err := holder.Lock(); err != nil {
		t.Fatal(err)
	}
	defer holder.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	err := rs.NewMutex(holder.Name(), WithTries(1_000_000)).LockContext(ctx)
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("%v", err)
	}
}

func TestDeadServersAreNamed(t *testing.T) {
	some := append([]Pool{NewPool("unix:///dev/null"), NewPool("unix:///dev/zero")}, pools(t)...)
	minority := New(some[:5]...)
	defer minority.Close()
	mutex := minority.NewMutex(name(t))
	if err := mutex.Lock(); err != nil {
		t.Fatal(err)
	}
	mutex.Unlock()
	majority := New(some[:3]...)
	defer majority.Close()
	err := majority.NewMutex(name(t)).TryLock()
	_, isFound := errors.AsType[*RedisError](err)
	if errors.Is(err, ErrFailed) || !isFound {
		t.Errorf("%v", err)
	}
	if err := New().NewMutex("nowhere").Lock(); err == nil {
		t.Error("locked nothing")
	}
}

func TestExtendingAMutexThatNeverLockedGivesErrTaken(t *testing.T) {
	ok, err := newRedsync(t).NewMutex(name(t)).Extend()
	taken, isTaken := err.(*ErrTaken)
	if ok || !isTaken || len(taken.Nodes) != len(pools(t)) || !errors.Is(err, ErrExtendFailed) || errors.Is(err, ErrFailed) {
		t.Errorf("%v, %T: %v", ok, err, err)
	}
}
