package goredis

import (
	"context"
	"crypto/tls"
	"strings"
	"testing"
	"time"

	"github.com/libredlock/libredlock/bindings/go/redsync"
	"github.com/libredlock/libredlock/bindings/go/redsync/goredis"
	"github.com/redis/go-redis/v9"
)

func TestRedsyncLocksOnTheServersOfItsClients(t *testing.T) {
	secure := settings{TLS: true, CA: value("ca_pem")}.tlsConfig()
	open := closed(t, redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + value("open.tls_port"), DB: 3, TLSConfig: secure}))
	secured := closed(t, redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + value("secured.port"), Password: value("password")}))
	connections := func() int { return strings.Count(must(secured.ClientList(t.Context()).Result()), "\n") }
	var first int
	for range 5 {
		mutexes := redsync.New(goredis.NewPool(open), goredis.NewPool(secured))
		defer mutexes.Close()
		mutex := mutexes.NewMutex(t.Name(), redsync.WithExpiry(time.Hour))
		must(0, mutex.Lock())
		for _, client := range []redis.UniversalClient{open, secured} {
			if got := client.Get(t.Context(), t.Name()).Val(); got != mutex.Value() {
				t.Errorf("%v has %q", client, got)
			}
		}
		if count := connections(); first == 0 {
			first = count
		} else if count > first {
			t.Errorf("%d connections, %d at first", count, first)
		}
		// The next round gets the lock only if this release is sent.
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		_, _ = mutex.UnlockContext(ended)
	}
}

func TestRedsyncRedialsOnlyIfItsClientDoes(t *testing.T) {
	missing := t.TempDir() + "/s"
	for retries, isRepeated := range map[int]bool{0: true, -1: false} {
		client := closed(t, redis.NewClient(&redis.Options{Network: "unix", Addr: missing, MaxRetries: retries}))
		mutexes := redsync.New(goredis.NewPool(client))
		defer mutexes.Close()
		mutex := mutexes.NewMutex(t.Name(), redsync.WithValue("ours"))
		_ = mutex.TryLock() // The first call may have to compile WebAssembly.
		begun := time.Now()
		if ok, err := mutex.Extend(); ok || time.Since(begun) > time.Second != isRepeated {
			t.Errorf("MaxRetries %d: %v after %v", retries, err, time.Since(begun))
		}
	}
}

func TestSeveralClientsMustAgreeOnWhatALockClientHasOnce(t *testing.T) {
	open, secured := "127.0.0.1:"+value("open.tls_port"), "127.0.0.1:"+value("secured.tls_port")
	insecure := &redis.Options{Addr: open, TLSConfig: &tls.Config{InsecureSkipVerify: true}}
	provided := &redis.Options{Addr: "127.0.0.1:" + value("secured.port"),
		CredentialsProvider: func() (string, string) { return "", value("password") }}
	check(t, []any{}, expectation{Result: "refused", Mentions: "empty"})
	check(t, []any{insecure, "rediss://" + secured}, expectation{Result: "refused", Mentions: "TLSConfig"})
	check(t, []*redis.Options{insecure, provided}, expectation{Result: "refused", Mentions: "WithCredentials"})
	check(t, []*redis.Options{provided}, expectation{Result: "locks", Server: "secured"})
}

func TestPoolsShareConnectionsOnlyIfTheirSettingsAreEqual(t *testing.T) {
	options := redis.Options{Addr: "127.0.0.1:" + value("open.port")}
	var all []*redsync.Redsync
	for i := range 20 {
		options.DB = 8 + i%2
		copied := options
		client := redis.NewClient(&copied)
		all = append(all, redsync.New(goredis.NewPool(&options)), redsync.New(goredis.NewPool(client)))
		client.Close()
	}
	for _, mutexes := range all {
		defer mutexes.Close()
		mutex := mutexes.NewMutex(t.Name(), redsync.WithExpiry(time.Hour))
		must(0, mutex.Lock())
		must(mutex.Unlock())
	}
	list := must(closed(t, redis.NewClient(&redis.Options{Addr: options.Addr})).ClientList(t.Context()).Result())
	if strings.Count(list, " db=8 ") != 1 || strings.Count(list, " db=9 ") != 1 {
		t.Error(list)
	}
}

func TestATypeThatEmbedsAClientStandsForIt(t *testing.T) {
	type cache struct {
		Addr string
		redis.UniversalClient
	}
	type commands interface{ redis.Cmdable }
	client := closed(t, redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + value("open.port")}))
	wrapped := cache{"127.0.0.1:" + value("closed_port"), client}
	for _, given := range []any{wrapped, &wrapped, &struct{ cache }{wrapped}, struct{ commands }{&wrapped}} {
		check(t, given, expectation{Result: "locks", Server: "open"})
	}
	circle := &struct{ commands }{}
	circle.commands = circle
	for _, given := range []any{&cache{}, &struct{ *redis.Client }{}, &redis.Client{}, circle} {
		check(t, given, expectation{Result: "refused", Mentions: "not a client"})
	}
}
