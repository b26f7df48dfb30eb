package redlock

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/libredlock/libredlock/bindings/go/internal/capi"
)

// Otherwise the holder would work on, although nothing extends or watches its lock any more.
func TestLeasesEndWhenTheLibraryFails(t *testing.T) {
	c, err := New(strings.Split(os.Getenv("REDLOCK_TEST_NODES"), ","))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	lease, err := c.Lock(context.Background(), t.Name())
	if err != nil {
		t.Fatal(err)
	}
	c.engine.fail(capi.Internal)
	if cause := context.Cause(lease.Context()); cause != ErrInternal {
		t.Error(cause)
	}
	if err := lease.Unlock(); !errors.Is(err, ErrInternal) {
		t.Error(err)
	}
}

type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

func TestALossDuringShutdownIsLoggedEvenIfItsEventComesLate(t *testing.T) {
	t.Parallel()
	log := make(logLines, 100)
	c, err := New(strings.Split(os.Getenv("REDLOCK_TEST_NODES"), ","), WithLogger(slog.New(slog.NewTextHandler(log, nil))),
		WithNodeTimeout(2*time.Second), WithRestartGuard(GuardOff))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	lease, err := c.Lock(t.Context(), t.Name(), WithTTL(4*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	// Shutdown does this to the lease of a running function.
	c.engine.fail(capi.Closed)
	lease.state.letExpire()
	// No event reaches a lease that is not in the table.
	lease.state.unregister()
	defer lease.Unlock()
	for end := time.After(time.Minute); ; {
		loss := lease.state.checkLoss()
		select {
		case line := <-log:
			if strings.Contains(line, "lock lost") {
				return
			}
		case <-end:
			t.Fatal("the loss is not logged: ", loss)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

func TestACloseInTheMiddleOfUnlockIsNoLoss(t *testing.T) {
	urls := strings.Split(os.Getenv("REDLOCK_TEST_NODES"), ",")
	// The second client gets the lock only if the first one has released it.
	for range 2 {
		c, err := New(urls, WithNodeTimeout(2*time.Second), WithRestartGuard(GuardOff))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		lease, err := c.Lock(ctx, t.Name(), WithTTL(10*time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		// This is the first step of Unlock.
		lease.state.end(ErrReleased, nil)
		// With a context that has ended, Shutdown begins the close and does not wait for it.
		cancel()
		_ = c.Shutdown(ctx)
		if err := lease.Unlock(); !errors.Is(err, ErrClosed) || errors.Is(err, ErrLost) {
			t.Fatal(err)
		}
	}
}
