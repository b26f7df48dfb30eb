package redlock_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

func TestALockOutlivesThreeRotationsOfItsPassword(t *testing.T) {
	s := newServer(t)
	rotate := func(generation int64) {
		commandTo(t, s.url(), "ACL SETUSER app on resetpass ~* &* +@all", fmt.Sprint(">token-", generation))
	}
	var current, provided atomic.Int64
	rotate(0)
	c, err := connect(t, []string{s.url()}, redlock.WithLogger(nil), redlock.WithCredentials(func(context.Context) (redlock.Credentials, error) {
		provided.Store(current.Load())
		return redlock.Credentials{Username: "app", Password: redlock.NewSecret(fmt.Sprint("token-", provided.Load()))}, nil
	}))
	is(t, err, nil)
	err = c.Do(context.Background(), t.Name(), func(ctx context.Context) error {
		for range 3 {
			rotate(current.Add(1))
			if killed := commandTo(t, s.url(), "CLIENT KILL USER app"); killed != ":1" {
				t.Error(killed)
			}
			eventually(t, "the client logs in again", func() bool {
				found, err := c.Inspect(ctx, t.Name())
				return err == nil && found.Held && provided.Load() == current.Load()
			})
		}
		return context.Cause(ctx)
	}, redlock.WithTTL(time.Minute))
	is(t, err, nil)
}

func TestAProviderIsAskedBeforeTheExpiryAndDoesNotDelayExtensions(t *testing.T) {
	t.Parallel()
	var isHeld, isAsked atomic.Bool
	stopped := make(chan struct{})
	c, err := connect(t, []string{newServer(t, "--requirepass", "token").url()}, redlock.WithCredentials(func(ctx context.Context) (redlock.Credentials, error) {
		if isHeld.Load() && !isAsked.Swap(true) {
			<-ctx.Done()
			close(stopped)
		}
		return redlock.Credentials{Password: redlock.NewSecret("token"), Expires: time.Now().Add(time.Second)}, nil
	}))
	is(t, err, nil)
	lease := lock(t, c, t.Name(), redlock.WithTTL(4*time.Second), redlock.WithAutoExtend())
	isHeld.Store(true)
	eventually(t, "the next call", isAsked.Load)
	deadline := lease.Until()
	eventually(t, "an extension", func() bool { return lease.Until().Sub(deadline) > time.Second })
	is(t, c.Shutdown(context.Background()), nil)
	<-stopped
}

func TestTheErrorOfAProviderReachesTheCallerAndTheLog(t *testing.T) {
	t.Parallel()
	var log lockedBuffer
	var calls atomic.Int64
	var works atomic.Bool
	denied := errors.New("no token for you")
	c, err := redlock.New([]string{newServer(t, "--requirepass", "token").url()}, redlock.WithNodeTimeout(2*time.Second),
		redlock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))),
		redlock.WithCredentials(func(context.Context) (redlock.Credentials, error) {
			if calls.Add(1) == 1 {
				panic("a bug in the provider")
			}
			if !works.Load() {
				return redlock.Credentials{}, denied
			}
			return redlock.Credentials{Password: redlock.NewSecret("token")}, nil
		}))
	is(t, err, nil)
	defer c.Close()
	eventually(t, "both failures are logged", func() bool {
		return strings.Contains(log.String(), "a bug in the provider") && strings.Contains(log.String(), denied.Error())
	})
	eventually(t, "the error names the latest failure", func() bool {
		_, err = c.TryLock(context.Background(), t.Name())
		return strings.Contains(fmt.Sprint(err), denied.Error())
	})
	is(t, err, denied)
	works.Store(true)
	isFree(t, c)
}

type login interface{ BasicAuth() (string, string) }

type listener interface {
	OnNext(login)
	OnError(error)
}

type token string

func (t token) BasicAuth() (string, string) { return "app", string(t) }

// silentStream is a streaming provider that has given up: it sends no tokens, but a new subscriber gets a valid one.
type silentStream struct {
	valid     atomic.Value
	listeners sync.Map
}

func (s *silentStream) Subscribe(l listener) (login, func() error, error) {
	s.listeners.Store(l, true)
	return s.valid.Load().(token), func() error { s.listeners.Delete(l); return nil }, nil
}

func (s *silentStream) subscribers() (all []listener) {
	for l := range s.listeners.Range {
		all = append(all, l.(listener))
	}
	return all
}

func TestAStreamThatHasGivenUpIsAskedAfterEachRefusedLogin(t *testing.T) {
	t.Parallel()
	server, provider := newServer(t), &silentStream{}
	replace := func(next token) {
		provider.valid.Store(next)
		commandTo(t, server.url(), "ACL SETUSER app on resetpass ~* &* +@all", ">"+string(next))
		commandTo(t, server.url(), "CLIENT KILL USER app")
	}
	replace("first")
	c, err := connect(t, []string{server.url()}, redlock.WithLogger(nil), redlock.WithStreamingCredentials(provider))
	is(t, err, nil)
	provider.subscribers()[0].OnError(errors.New("the identity service is down"))
	for _, next := range []token{"second", "third", "fourth"} {
		replace(next)
		isFree(t, c)
	}
	eventually(t, "one subscription is left", func() bool { return len(provider.subscribers()) == 1 })
	is(t, c.Close(), nil)
	eventually(t, "no subscription is left", func() bool { return len(provider.subscribers()) == 0 })
}
