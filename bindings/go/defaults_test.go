package redlock_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

// The library decides these defaults. The tests show that they arrive through each backend.

func TestTheDefaultLabelNamesTheHostAndTheProcess(t *testing.T) {
	host, err := os.Hostname()
	is(t, err, nil)
	for want, c := range map[string]*redlock.Client{fmt.Sprint(host, ":", os.Getpid()): client(t), "": client(t, redlock.WithLabel(""))} {
		lease := lock(t, c, t.Name())
		if found, err := c.Inspect(t.Context(), t.Name()); err != nil || found.Holder != want {
			t.Error(found, err)
		}
		is(t, lease.Unlock(), nil)
	}
}

func TestAFixedTTLIsRestoredAfterAnEmptyRestart(t *testing.T) {
	s := newServer(t)
	c, err := connectWithOnly(t, []string{s.url()})
	is(t, err, nil)
	lease := lock(t, c, "job", redlock.WithTTL(time.Hour))
	time.Sleep(time.Second) // Work, during which the holder makes no call.

	s.kill()
	s.start(t)
	eventually(t, "the key is back", func() bool { return commandTo(t, s.url(), "EXISTS", "job") == ":1" })
	is(t, lease.Unlock(), nil)
}

func TestANewLockWaitsForAReplicaUnlessMinReplicasIsZero(t *testing.T) {
	port := freePort(t)
	master := newServer(t, "--bind", "127.0.0.1", "--port", port, "--repl-diskless-sync-delay", "0")
	newServer(t, "--replicaof", "127.0.0.1", port)
	eventually(t, "the replica is online", func() bool { return strings.Contains(infoOf(t, master, "replication"), "state=online") })

	for _, variable := range []string{"", "0"} {
		t.Setenv("REDLOCK_MIN_REPLICAS", variable)
		commandTo(t, master.url(), "CONFIG", "RESETSTAT")
		c := clientOf(t, []string{master.url()})
		is(t, errors.Join(lock(t, c, "job").Unlock(), c.Close()), nil)
		if hasWaited := strings.Contains(infoOf(t, master, "commandstats"), "cmdstat_wait"); hasWaited != (variable == "") {
			t.Errorf("with %q, WAIT was sent: %v", variable, hasWaited)
		}
	}
}

func infoOf(t *testing.T, s *server, section string) string {
	t.Helper()
	text, err := exec.Command("redis-cli", "-s", s.socket, "INFO", section).Output()
	is(t, err, nil)
	return string(text)
}

func TestAMinimumHoldTimeAcceptsEveryKindOfLimitedWait(t *testing.T) {
	c, minHold := client(t), redlock.WithMinHold(time.Millisecond)
	for _, take := range []func(name string) (*redlock.Lease, error){
		func(name string) (*redlock.Lease, error) { return c.Lock(within(t, time.Minute), name, minHold) },
		func(name string) (*redlock.Lease, error) {
			return c.Lock(t.Context(), name, minHold, redlock.WithRetries(100))
		},
		func(name string) (*redlock.Lease, error) {
			return client(t, redlock.WithRetryCount(100)).Lock(t.Context(), name, minHold)
		},
	} {
		lease, err := take(t.Name() + rand.Text())
		is(t, err, nil)
		is(t, lease.Unlock(), nil)
	}
}
