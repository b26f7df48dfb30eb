package redlock_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

func TestALostLockSaysWhyAndAnObserverHearsOfAll(t *testing.T) {
	told := make(chan string, 10)
	c := client(t, redlock.WithObserver(redlock.Observer{
		Acquired: func(name string, _ time.Duration) { told <- "acquired " + name },
		Released: func(name string, held time.Duration) {
			told <- fmt.Sprint("released ", name, " ", held >= 20*time.Millisecond)
		},
		Lost: func(name string, why error) { told <- fmt.Sprint("lost ", name, " ", why) },
	}))
	kept, lost := lock(t, c, t.Name()+"/kept", redlock.WithAlso(t.Name()+"/too")), lock(t, c, t.Name()+"/lost")
	if kept.Err() != nil || lost.Err() != nil {
		t.Error(kept.Err(), lost.Err())
	}
	time.Sleep(20 * time.Millisecond)
	_ = kept.Unlock()
	is(t, kept.Err(), redlock.ErrReleased)
	command(t, "DEL", t.Name()+"/lost")
	<-lost.Done()
	for _, err := range []error{lost.Err(), lost.Unlock()} {
		is(t, err, redlock.ErrLost)
		if !strings.Contains(err.Error(), "its key was deleted or replaced") {
			t.Error(err)
		}
	}
	name := t.Name()
	for _, want := range []string{"acquired " + name + "/kept, " + name + "/too", "acquired " + name + "/lost",
		"released " + name + "/kept, " + name + "/too true", "lost " + name + "/lost redlock: lock lost"} {
		if got := <-told; !strings.HasPrefix(got, want) {
			t.Errorf("%q is not %q", got, want)
		}
	}
	if len(told) > 0 {
		t.Error(<-told)
	}
}

func TestALossBeforeTheCallerHasTheLeaseIsToldAfterTheAcquisition(t *testing.T) {
	told := make(chan string, 10)
	c := client(t, redlock.WithObserver(redlock.Observer{
		Acquired: func(name string, _ time.Duration) {
			command(t, "DEL", name)
			time.Sleep(300 * time.Millisecond)
			told <- "acquired"
		},
		Lost: func(string, error) { told <- "lost" },
	}))
	lease := lock(t, c, t.Name())
	<-lease.Done()
	is(t, lease.Unlock(), redlock.ErrLost)
	if got := <-told + ", " + <-told; got != "acquired, lost" || len(told) > 0 {
		t.Error(got, len(told))
	}
}

func TestTheLogSaysOnceForWhomAThousandGoroutinesWait(t *testing.T) {
	var log lockedBuffer
	c := client(t, redlock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	defer lock(t, c, t.Name()).Unlock()
	command(t, "SET", t.Name()+"/cache", "value")
	defer command(t, "DEL", t.Name()+"/cache")
	var all sync.WaitGroup
	for i := range 1000 {
		all.Add(1)
		go func() {
			defer all.Done()
			name := t.Name()
			if i == 0 {
				name += "/cache"
			}
			_, err := c.Lock(context.Background(), name, redlock.WithWait(3*time.Second))
			is(t, err, redlock.ErrNotAcquired)
		}()
	}
	all.Wait()
	text := log.String()
	if strings.Count(text, "\n") != 2 || !strings.Contains(text, "this client holds itself") || !strings.Contains(text, "never expires") {
		t.Error(text)
	}
}

func TestALeaderWhoseCommandIsKilledWithItsLockLeadsAgain(t *testing.T) {
	c, turns := client(t, redlock.WithLabel("web-3:812")), 0
	ctx, cancel := context.WithCancel(context.Background())
	err := c.Lead(ctx, t.Name(), func(work context.Context) error {
		if leader, err := c.Leader(ctx, t.Name()); leader != "web-3:812" {
			t.Error(leader, err)
		}
		if turns++; turns == 1 {
			go command(t, "DEL", t.Name())
		} else {
			cancel()
		}
		return exec.CommandContext(work, "sleep", "60").Run()
	})
	is(t, err, redlock.ErrCanceled, context.Canceled)
	if leader, err := c.Leader(context.Background(), t.Name()); turns != 2 || leader != "" || err != nil {
		t.Error(turns, leader, err)
	}
}

func TestAClientFindsItsServersInTheEnvironment(t *testing.T) {
	t.Setenv("REDLOCK_SERVERS", "")
	t.Setenv("REDIS_URL", "")
	if _, err := redlock.New(nil); !errors.Is(err, redlock.ErrInvalid) || !strings.Contains(err.Error(), "REDIS_URL") {
		t.Error(err)
	}
	for _, list := range []string{strings.Join(nodes(), ", "), `["` + strings.Join(nodes(), `", "`) + `"]`, strings.Join(nodes(), "\n") + "\n"} {
		t.Setenv("REDLOCK_SERVERS", list)
		c, err := redlock.New(nil)
		if err != nil {
			t.Fatal(err)
		}
		stats, err := c.Stats()
		if err != nil || len(stats.Nodes) != len(nodes()) {
			t.Error(list, stats, err)
		}
		c.Close()
	}
}

// redisOptions has the fields of redis.Options in go-redis that say where it connects.
type redisOptions struct {
	Network, Addr, Username, Password string
	DB                                int
	TLSConfig                         *tls.Config
	CredentialsProvider               func() (string, string)
}

func TestAClientConnectsWhereGoRedisDoes(t *testing.T) {
	ca := issue(t, nil, nil)
	secure, local := tlsServer(t, issue(t, ca, nil), ca, "--requirepass", "a/b@c"), newServer(t, "--requirepass", "a b&c")
	for want, options := range map[string]any{
		nodes()[0] + "/3":     &redisOptions{Addr: strings.TrimPrefix(nodes()[0], "redis://"), DB: 3},
		"rediss://" + secure:  redisOptions{Addr: secure, Password: "a/b@c", TLSConfig: &tls.Config{MinVersion: tls.VersionTLS12}},
		local.url() + "?db=1": &redisOptions{Network: "unix", Addr: local.socket, DB: 1, Password: "a b&c"},
	} {
		c, err := redlock.NewLike(options, redlock.WithTLSCAFile(ca.file))
		if err == nil {
			err = c.WaitReady(context.Background())
		}
		if err != nil {
			t.Fatal(want, err)
		}
		stats, err := c.Stats()
		if err != nil || stats.Nodes[0].URL != want {
			t.Error(stats, err, want)
		}
		c.Close()
	}
	for _, options := range []any{nil, "redis://h", &redisOptions{CredentialsProvider: func() (string, string) { return "", "" }}} {
		_, err := redlock.NewLike(options)
		is(t, err, redlock.ErrInvalid)
	}
}
