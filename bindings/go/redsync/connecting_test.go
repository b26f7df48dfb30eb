package redsync

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

// pausableServer returns the URL of a proxy for the first server. tests/conformance/README.md describes it.
func pausableServer(t *testing.T) (url string, pause func(time.Duration)) {
	ask := func(words ...any) (port int) {
		_, address, _ := strings.Cut(os.Getenv("REDLOCK_TEST_NETWORK"), "://")
		control, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer control.Close()
		fmt.Fprintln(control, words...)
		if _, err := fmt.Fscanf(control, ":%d", &port); err != nil {
			t.Fatal(err)
		}
		return port
	}
	port := ask("PROXY", 0)
	return fmt.Sprint("redis://127.0.0.1:", port), func(d time.Duration) { ask("PAUSE", port, d.Milliseconds()) }
}

func TestANodeTimeoutLeavesTimeForConnecting(t *testing.T) {
	for query, option := range map[string]Option{"": WithExpiry(time.Minute), "/0": WithTimeoutFactor(0.5), "?read_timeout=3s": WithTries(1)} {
		url, pause := pausableServer(t)
		rs := New(NewPool(url + query))
		// The first client of a process may have to compile WebAssembly.
		if _, err := newRedsync(t).NewMutex("").client(); err != nil {
			t.Fatal(err)
		}
		pause(800 * time.Millisecond)
		if err := rs.NewMutex(name(t)+query, option).TryLock(); err != nil {
			t.Error(query, err)
		}
		rs.Close()
	}
}

func TestTheProgramsConnectTimeoutTakesPrecedence(t *testing.T) {
	url, pause := pausableServer(t)
	pause(time.Minute)
	defer pause(0)
	for _, pool := range []Pool{NewPool(url + "?dial_timeout=80ms"), NewPoolLike(url, redlock.WithConnectTimeout(80*time.Millisecond))} {
		rs, begun := New(pool), time.Now()
		mutex := rs.NewMutex(name(t), WithExpiry(time.Minute))
		// On a busy machine, a call can give up before the connection attempt has ended.
		for err := mutex.TryLock(); !strings.Contains(fmt.Sprint(err), "no connection within 80 ms"); err = mutex.TryLock() {
			if time.Since(begun) > 30*time.Second {
				t.Fatal(err)
			}
		}
		rs.Close()
	}
}

func TestGoRedisSettingsLimitTheTimeForConnecting(t *testing.T) {
	type options struct {
		Addr                  string
		DialTimeout           time.Duration
		ContextTimeoutEnabled bool
	}
	const ms = time.Millisecond
	for _, c := range []struct {
		given          options
		node, expected time.Duration
	}{
		{options{}, libraryTimeouts, libraryTimeouts},
		{options{}, 64 * ms, 2000 * ms},
		{options{DialTimeout: 5000 * ms}, 1024 * ms, 2000 * ms},
		{options{DialTimeout: 700 * ms}, 1024 * ms, 700 * ms},
		{options{DialTimeout: 100 * ms}, 1024 * ms, 500 * ms},
		{options{ContextTimeoutEnabled: true}, 1024 * ms, 1024 * ms},
		{options{ContextTimeoutEnabled: true}, 64 * ms, 500 * ms},
	} {
		if found := connectTimeout([]*server{NewPoolLike(c.given).server}, c.node); found != c.expected {
			t.Errorf("%+v: %v", c, found)
		}
	}
}
