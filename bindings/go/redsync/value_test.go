package redsync

import (
	"crypto/rand"
	"encoding/base64"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
	"github.com/libredlock/libredlock/bindings/go/internal/proxytest"
)

func TestALockDoesNotWaitForItsOwnKeyAfterAStall(t *testing.T) {
	for kind, generate := range map[string]func() (string, error){
		"the layer's value":   nil,
		"the program's value": func() (string, error) { return rand.Text(), nil },
	} {
		t.Run(kind, func(t *testing.T) {
			proxy := proxytest.Start(t)
			rs := New(NewPool(proxy.URL))
			defer rs.Close()
			if err := rs.NewMutex(name(t)).Lock(); err != nil {
				t.Fatal(err)
			}
			proxy.DropReplies()
			// The key of the unanswered attempt would outlast the wait. This expiry still has the library's default timeouts.
			mutex := rs.NewMutex(name(t), WithExpiry(19*time.Second), WithTries(13), WithRetryDelay(time.Second), WithGenValueFunc(generate))
			if err := mutex.Lock(); err != nil {
				t.Fatal("nobody holds the lock:", err)
			}
			if ok, err := mutex.Unlock(); !ok {
				t.Error(err)
			}
		})
	}
}

func TestAValueIsSixteenBytesInBase64AndOutlivesItsClient(t *testing.T) {
	url := pools(t)[0].server.given
	for kind, options := range map[string][]redlock.Option{
		"default":   nil,
		"label":     {redlock.WithLabel("web-3:812")},
		"test mode": {redlock.WithTestMode(redlock.TestBypass)},
	} {
		t.Run(kind, func(t *testing.T) {
			rs := New(NewPoolLike(url, options...))
			mutex := rs.NewMutex(name(t), WithExpiry(time.Minute))
			if err := mutex.Lock(); err != nil {
				t.Fatal(err)
			}
			rs.Close()
			if random, err := base64.StdEncoding.Strict().DecodeString(mutex.Value()); err != nil || len(random) != 16 {
				t.Errorf("%q: %v", mutex.Value(), err)
			}
			other := New(NewPoolLike(url, options...))
			defer other.Close()
			if ok, err := other.NewMutex(mutex.Name(), WithValue(mutex.Value())).Unlock(); !ok {
				t.Error(err)
			}
		})
	}
}
