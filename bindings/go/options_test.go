package redlock_test

import (
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

// Without cgo, no compiler checks that the library has a function for each.
func TestTheLibraryKnowsEveryOption(t *testing.T) {
	c, err := connect(t, []string{newServer(t, "--requirepass", "secret").url()}, redlock.WithLogin("default", "secret"),
		redlock.WithStallTimeout(time.Minute), redlock.WithRetryDelay(time.Second, time.Second), redlock.WithRetryCount(-1),
		redlock.WithDriftPPM(200_000), redlock.WithKeyPrefix("a\x00b"), redlock.WithMaxTTL(time.Hour), redlock.WithWake(false),
		redlock.WithQueue(false), redlock.WithProtocol(2), redlock.WithAvoidLua(false), redlock.WithClientName("name"),
		redlock.WithLabel("label"))
	is(t, err, nil)
	lease := lock(t, c, t.Name())
	if left := lease.Remaining(); left > 9*time.Second {
		t.Error("the drift does not count: ", left)
	}
	is(t, lease.Unlock(), nil)
}
