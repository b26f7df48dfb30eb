package redsync

import (
	"fmt"
	"io"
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
	for query, option := range map[string]Option{"": WithExpiry(time.Minute), "/0": WithTimeoutFactor(0.5)} {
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

func TestTheProgramsTimeoutsTakePrecedence(t *testing.T) {
	url, pause := pausableServer(t)
	pause(time.Minute)
	defer pause(0)
	for _, c := range []struct {
		pool     Pool
		factor   float64
		expected string
	}{
		{NewPool(url + "?dial_timeout=80ms"), 0.05, "80 ms"},
		{NewPoolLike(url, redlock.WithConnectTimeout(80*time.Millisecond)), 0.05, "80 ms"},
		{NewPoolLike(url, redlock.WithNodeTimeout(80*time.Millisecond)), 0.05, "500 ms"},
		{NewPool(url), 0.001, "500 ms"},
	} {
		rs, begun := New(c.pool), time.Now()
		mutex := rs.NewMutex(name(t), WithExpiry(time.Minute), WithTimeoutFactor(c.factor))
		// On a busy machine, a call can give up before the connection attempt has ended.
		for err := mutex.TryLock(); !strings.Contains(fmt.Sprint(err), "no connection within "+c.expected); err = mutex.TryLock() {
			if time.Since(begun) > 30*time.Second {
				t.Fatal(err)
			}
		}
		rs.Close()
	}
}

func TestAServersSettingsLimitTheTimeForConnecting(t *testing.T) {
	type options struct{ DialTimeout, ReadTimeout time.Duration }
	const ms = time.Millisecond
	for expected, servers := range map[time.Duration][]any{
		2000 * ms: {options{}, options{5000 * ms, 3000 * ms}, options{ReadTimeout: -1}, "redis://:a,b@sentinel", nil},
		700 * ms:  {options{DialTimeout: 700 * ms}, options{ReadTimeout: 350 * ms}},
		500 * ms: {options{DialTimeout: 100 * ms}, options{ReadTimeout: 200 * ms}, struct{ SentinelAddrs []string }{}, struct{ Addrs []string }{},
			"redis+sentinel://a/master", "redis://a,b", "redis://a?addr=b", "redis://a?read_timeout=200ms"},
	} {
		for _, server := range servers {
			if found := connectTimeoutOf(server); found != expected {
				t.Errorf("%+v: %v", server, found)
			}
		}
	}
}

func TestATLSHandshakeOutlivesTheLayersOwnConnectTimeout(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	rs := New(NewPool("rediss://" + silent.Addr().String() + "?ssl_cert_reqs=none&timeout=1s"))
	defer rs.Close()
	if rs.NewMutex(name(t), WithExpiry(time.Minute)).TryLock() == nil {
		t.Fatal("locked without a server")
	}
	first, err := silent.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	_ = first.SetReadDeadline(time.Now().Add(200 * time.Millisecond))
	if _, err := io.ReadAll(first); !os.IsTimeout(err) {
		t.Error("the connection has ended:", err)
	}
}
