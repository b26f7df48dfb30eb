package redlock_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

func TestALeaderThatWasNotStoppedMayReturnTheErrorOfAContext(t *testing.T) {
	c := client(t)
	if err := c.Lead(context.Background(), t.Name(), func(context.Context) error { return context.Canceled }); err != context.Canceled {
		t.Error(err)
	}
	isFree(t, c)
}

func TestACloseAfterTheWorkOfALeaderDoesNotFailIt(t *testing.T) {
	for _, mode := range []redlock.TestMode{redlock.TestOff, redlock.TestBypass} {
		c := client(t, redlock.WithTestMode(mode))
		closeAfterWork := redlock.WithOnChange(func(isLeading bool) {
			if !isLeading {
				c.Close()
			}
		})
		is(t, c.Lead(t.Context(), t.Name(), func(context.Context) error { return nil }, closeAfterWork), nil)
	}
}

// isFree fails if the lock of the test is taken.
func isFree(t *testing.T, c *redlock.Client) {
	t.Helper()
	_ = lock(t, c, t.Name(), redlock.WithWait(30*time.Second)).Unlock()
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

func TestOnlyAnErrorThatEndsTheElectionIsLogged(t *testing.T) {
	s := newServer(t, "--requirepass", "right")
	for name, test := range map[string]struct {
		password string
		work     func(c *redlock.Client, stop func()) error
		reason   string
	}{
		"a refused login":       {"wrong", nil, "WRONGPASS"},
		"a failed job":          {"right", func(*redlock.Client, func()) error { return errors.New("no database") }, "no database"},
		"another closed client": {"right", func(*redlock.Client, func()) error { return redlock.ErrClosed }, "closed"},
		"a return":              {"right", func(*redlock.Client, func()) error { return nil }, ""},
		"a stop":                {"right", func(_ *redlock.Client, stop func()) error { stop(); return context.Canceled }, ""},
		"a close":               {"right", func(c *redlock.Client, _ func()) error { return c.Close() }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			var written lockedBuffer
			url := strings.Replace(s.url(), "//", "//:"+test.password+"@", 1)
			c, _ := connect(t, []string{url}, redlock.WithLogger(slog.New(slog.NewTextHandler(&written, nil))))
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			err := c.Lead(ctx, t.Name(), func(context.Context) error { return test.work(c, stop) })
			warnings := strings.Split(written.String(), `level=WARN msg="redlock: left the election" resource=`+t.Name())[1:]
			if test.reason == "" {
				if len(warnings) != 0 {
					t.Errorf("the log has %q", written.String())
				}
			} else if err == nil || len(warnings) != 1 || !strings.Contains(warnings[0], test.reason) {
				t.Errorf("Lead returned %v, and the log has %q", err, written.String())
			}
		})
	}
}
