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

// pausable is a client with a server of its own, which can stop answering writes.
type pausable struct {
	*redlock.Client
	url string
	log lockedBuffer
}

func newPausable(t *testing.T, query string, options ...redlock.Option) *pausable {
	p := &pausable{url: newServer(t).url()}
	var err error
	p.Client, err = redlock.New([]string{p.url + query}, append(options, redlock.WithLogger(slog.New(slog.NewTextHandler(&p.log, nil))))...)
	is(t, err, nil)
	t.Cleanup(func() { p.Close() })
	return p
}

func (p *pausable) pause(t *testing.T, ms string) {
	commandTo(t, p.url, "CLIENT", "PAUSE", ms, "WRITE")
}

// resume checks that the release was logged with this reason, and that it finishes without another call.
func (p *pausable) resume(t *testing.T, reason string) {
	t.Helper()
	if _, record, _ := strings.Cut(p.log.String(), "the release is not confirmed yet"); !strings.Contains(record, reason) {
		t.Error(p.log.String())
	}
	commandTo(t, p.url, "CLIENT", "UNPAUSE")
	eventually(t, "the release", func() bool { return commandTo(t, p.url, "EXISTS", "job") == ":0" })
}

func TestAnUnconfirmedReleaseDoesNotFailTheWork(t *testing.T) {
	t.Parallel()
	for _, result := range []error{nil, errors.New("the work has failed")} {
		p := newPausable(t, "")
		err := p.Do(t.Context(), "job", func(context.Context) error { p.pause(t, "600000"); return result }, redlock.WithTTL(time.Hour))
		if err != result {
			t.Error(err)
		}
		p.resume(t, "timeout")
	}
}

func TestALossIsAnErrorAlthoughTheReleaseIsNotConfirmed(t *testing.T) {
	t.Parallel()
	p := newPausable(t, "")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	is(t, p.Do(ctx, "job", func(work context.Context) error {
		p.pause(t, "600000")
		<-work.Done()
		cancel()
		return nil
	}, redlock.WithTTL(2*time.Second)), redlock.ErrLost)
}

func TestAnEndedContextLeavesASlowReleaseToTheBackground(t *testing.T) {
	t.Parallel()
	// A timeout of 0 in a URL chooses none.
	for query, leads := range map[string]bool{"?read_timeout=0": false, "": true} {
		p := newPausable(t, query)
		ctx, cancel := context.WithCancel(t.Context())
		run, want := p.Do, error(nil)
		if leads {
			run, want = p.Lead, context.Canceled
		}
		is(t, run(ctx, "job", func(context.Context) error { p.pause(t, "600000"); cancel(); return nil }, redlock.WithTTL(time.Hour)), want)
		p.resume(t, "context canceled")
	}
}

func TestAnEndedContextDoesNotShortenAChosenTimeout(t *testing.T) {
	t.Parallel()
	for _, p := range []*pausable{newPausable(t, "?read_timeout=30"), newPausable(t, "", redlock.WithNodeTimeout(30*time.Second))} {
		ctx, cancel := context.WithCancel(t.Context())
		is(t, p.Do(ctx, "job", func(context.Context) error { p.pause(t, "600"); cancel(); return nil }), nil)
		if commandTo(t, p.url, "EXISTS", "job") != ":0" {
			t.Error("Do has returned before its release")
		}
	}
}

func TestAReleaseIsCountedAlthoughItsCallerHasStoppedWaiting(t *testing.T) {
	t.Parallel()
	p := newPausable(t, "", redlock.WithNodeTimeout(time.Minute))
	lease := lock(t, p.Client, "job", redlock.WithTTL(time.Hour))
	ended, cancel := context.WithCancel(t.Context())
	cancel()

	p.pause(t, "600000")
	is(t, lease.UnlockContext(ended), redlock.ErrCanceled)
	commandTo(t, p.url, "CLIENT", "UNPAUSE")
	eventually(t, "the count", func() bool {
		stats, err := p.Stats()
		return err == nil && stats.Released == 1
	})
}
