package redlock_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/libredlock/libredlock/bindings/go"
)

func TestCloseMayMeetEveryStepOfOtherCalls(t *testing.T) {
	for round := range 60 {
		c := client(t)
		var all sync.WaitGroup
		for i := range []int{1, 2, 8}[round%3] {
			all.Go(func() {
				for {
					lease, err := c.Lock(context.Background(), fmt.Sprint(t.Name(), i))
					if err == nil {
						err = lease.Unlock()
					}
					if err != nil {
						if !errors.Is(err, redlock.ErrClosed) {
							t.Error(err)
						}
						return
					}
				}
			})
		}
		time.Sleep(time.Duration(round*100) * time.Microsecond)
		c.Close()
		all.Wait()
	}
}

// An operation of a crowd is first put into a queue of the package.
func TestCloseSendsTheReleasesOfACrowd(t *testing.T) {
	over, cancel := context.WithCancel(context.Background())
	cancel()
	const crowd = 32
	for round := range 30 {
		c := client(t)
		name := func(i int) string { return fmt.Sprint(t.Name(), round, "-", i) }
		var all sync.WaitGroup
		for i := range crowd {
			all.Go(func() {
				for range 3 {
					lease, err := c.Lock(context.Background(), name(i), redlock.WithTTL(time.Minute))
					if err != nil {
						t.Error(err)
						return
					}
					if err := lease.UnlockContext(over); err != nil && !errors.Is(err, redlock.ErrCanceled) {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		c.Close()
		keys := []string{"EXISTS"}
		for i := range crowd {
			keys = append(keys, name(i))
		}
		eventually(t, "no locks are left", func() bool {
			return strings.Count(strings.Join(command(t, keys...), " ")+" ", ":0 ") == len(nodes())
		})
	}
}

// hold runs a function under a lock until the returned function is called, which gives the result of Do.
func hold(c *redlock.Client, name string, options ...redlock.LockOption) (work context.Context, finish func() error) {
	began, end, ended := make(chan context.Context), make(chan struct{}), make(chan error)
	go func() {
		ended <- c.Do(context.Background(), name, func(ctx context.Context) error {
			began <- ctx
			<-end
			return nil
		}, append([]redlock.LockOption{redlock.WithTTL(10 * time.Minute)}, options...)...)
	}()
	return <-began, func() error { close(end); return <-ended }
}

func TestShutdownReleasesEachLockWhenItsOwnFunctionEnds(t *testing.T) {
	c, other := client(t), client(t)
	work, finishFirst := hold(c, t.Name())
	_, finishSecond := hold(c, t.Name()+"/slow")
	down := make(chan error)
	go func() { down <- c.Shutdown(context.Background()) }()
	<-work.Done()
	is(t, finishFirst(), redlock.ErrClosed)
	isFree(t, other)
	is(t, finishSecond(), redlock.ErrClosed)
	is(t, <-down, nil)
}

func TestAFunctionMayShutDownItsOwnClient(t *testing.T) {
	c, other := client(t), client(t)
	err := c.Do(context.Background(), t.Name(), func(ctx context.Context) error {
		is(t, c.Shutdown(ctx), redlock.ErrUnknown, redlock.ErrClosed)
		_, err := other.TryLock(context.Background(), t.Name())
		is(t, err, redlock.ErrNotAcquired)
		return nil
	}, redlock.WithTTL(10*time.Minute))
	is(t, err, redlock.ErrClosed)
	isFree(t, other)
}

// The remaining keys keep others away from a function that has not stopped yet.
func TestShutdownKeepsTheKeysOfALostLockUntilItsFunctionEnds(t *testing.T) {
	c := client(t)
	work, finish := hold(c, t.Name())
	defer command(t, "DEL", t.Name())
	hasKey := func() bool { return commandTo(t, nodes()[4], "EXISTS", t.Name()) == ":1" }
	eventually(t, "the last node has the key", hasKey)
	for _, url := range nodes()[:3] {
		commandTo(t, url, "SET", t.Name(), "another", "PX", "60000")
	}
	<-work.Done()
	ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
	defer cancel()
	if is(t, c.Shutdown(ctx), redlock.ErrUnknown); !hasKey() {
		t.Error("the key was released under the function")
	}
	if finish() == nil {
		t.Error("the loss is not reported")
	}
	eventually(t, "the key is released", func() bool { return !hasKey() })
}

func TestALockThatWasHandedOnOutlivesItsLeaseAndShutdown(t *testing.T) {
	t.Parallel()
	c, worker := client(t), client(t)
	lease := lock(t, c, t.Name(), redlock.WithTTL(3*time.Second))
	is(t, worker.ExtendToken(context.Background(), t.Name(), lease.Token(), 10*time.Minute), nil)
	<-lease.Done()
	is(t, c.Shutdown(context.Background()), nil)
	is(t, worker.UnlockToken(context.Background(), t.Name(), lease.Token()), nil)
}

func TestShutdownEndsWithItsContext(t *testing.T) {
	t.Parallel()
	// The context ends before or after the close has begun. In the first case, the connection is closed at once.
	for _, delay := range []time.Duration{0, 20 * time.Millisecond} {
		s := newServer(t)
		urls := []string{s.url()}
		c := clientOf(t, urls, redlock.WithNodeTimeout(time.Minute), redlock.WithStallTimeout(time.Minute))
		lease := lock(t, c, t.Name(), redlock.WithTTL(10*time.Minute))
		// Not CLIENT PAUSE, under which the server discards the commands of a connection that is closed.
		is(t, s.process.Process.Signal(syscall.SIGSTOP), nil)
		is(t, lease.UnlockContext(within(t, 0)), redlock.ErrCanceled)
		began := time.Now()
		ctx, cancel := context.WithCancel(context.Background())
		if time.AfterFunc(delay, cancel); delay == 0 {
			<-ctx.Done()
		}
		is(t, c.Shutdown(ctx), redlock.ErrUnknown, context.Canceled)
		c.Close()
		if time.Since(began) >= 3*time.Second {
			t.Error("it waited for the nodes")
		}
		is(t, s.process.Process.Signal(syscall.SIGCONT), nil)
		// The releases were sent nevertheless.
		isFree(t, clientOf(t, urls))
	}
}

type lockedBuffer struct {
	mu sync.Mutex
	bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.Buffer.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.Buffer.String()
}

func TestALeakIsLoggedAndNotReleased(t *testing.T) {
	var log lockedBuffer
	c := client(t, redlock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	_, err := c.Lock(context.Background(), t.Name())
	is(t, err, nil)
	eventually(t, "the message about the leak", func() bool { runtime.GC(); return strings.Contains(log.String(), t.Name()) })
	_, err = c.TryLock(context.Background(), t.Name())
	is(t, err, redlock.ErrNotAcquired)
}

func TestALeakedLeaseIsExtendedAlthoughItsClientIsLeakedToo(t *testing.T) {
	t.Parallel()
	var log lockedBuffer
	s := newServer(t)
	func() {
		c, err := redlock.New([]string{s.url()}, redlock.WithDefaultTTL(shortTTL), logTo(&log))
		is(t, err, nil)
		_, err = c.Lock(context.Background(), "singleton")
		is(t, err, nil)
	}()
	eventually(t, "the message about the leak", func() bool { runtime.GC(); return strings.Contains(log.String(), "it is extended") })
	runtime.GC()

	other := clientOf(t, []string{s.url()})
	_, err := other.Lock(t.Context(), "singleton", redlock.WithWait(2*shortTTL))
	is(t, err, redlock.ErrNotAcquired)

	commandTo(t, s.url(), "DEL", "singleton")
	eventually(t, "the loss is logged", func() bool { return strings.Contains(log.String(), "lock lost") })
	eventually(t, "the client ends with its last lock", func() bool { runtime.GC(); return strings.Contains(log.String(), "without Close") })
}

func TestWarningsAboutManyLeasesAreSummarised(t *testing.T) {
	t.Parallel()
	var log lockedBuffer
	s := newServer(t)
	c, err := connect(t, []string{s.url()}, redlock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	is(t, err, nil)
	var leases []*redlock.Lease
	for i := range 50 {
		leases = append(leases, lock(t, c, fmt.Sprint(i), redlock.WithTTL(4*time.Second), redlock.WithAutoExtend()))
	}
	s.kill()
	for _, lease := range leases {
		<-lease.Done()
	}
	c.Close()
	if text := log.String(); strings.Count(text, "unless this changes") != 5 || !strings.Contains(text, "45 more locks could not be extended") {
		t.Error(text)
	}
}

func TestALeakedClientIsLoggedAndClosed(t *testing.T) {
	var log lockedBuffer
	func() {
		c, err := redlock.New(nodes(), redlock.WithClientName("leaked"), redlock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		if err != nil {
			t.Fatal(err)
		}
		if err := c.WaitReady(context.Background()); err != nil {
			t.Fatal(err)
		}
	}()
	eventually(t, "the end of the leaked client", func() bool {
		runtime.GC()
		return strings.Contains(log.String(), "without Close") && !strings.Contains(clients(t), "name=leaked")
	})
}

// clients returns the CLIENT LIST of the first server.
func clients(t *testing.T) string {
	t.Helper()
	conn, err := net.Dial("tcp", strings.TrimPrefix(nodes()[0], "redis://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "CLIENT LIST\r\n")
	reader := bufio.NewReader(conn)
	var length int
	if _, err := fmt.Fscanf(reader, "$%d\r\n", &length); err != nil {
		t.Fatal(err)
	}
	list := make([]byte, length)
	if _, err := io.ReadFull(reader, list); err != nil {
		t.Fatal(err)
	}
	return string(list)
}
