package redsync

import (
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"
)

func TestAReleaseIsRepeatedOnANewMasterUnlessItsValueWasRead(t *testing.T) {
	const script = "../../../tests/conformance/repeated-releases"
	if os.Getenv("REDSYNC_TEST_HOLDER") != "" {
		holdThroughFailover(t)
		return
	}
	if _, err := os.Stat(script); err != nil {
		t.Skip("needs the repository:", err)
	}
	t.Setenv("REDSYNC_TEST_HOLDER", "1")
	if output, err := exec.Command(script, os.Args[0], "-test.run="+t.Name()).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
}

func holdThroughFailover(t *testing.T) {
	rs := New(NewPool(os.Getenv("REDIS_URL")))
	defer rs.Close()
	expiry, chosen := WithExpiry(10*time.Minute), WithGenValueFunc(func() (string, error) { return "mine", nil })
	mutexes := []*Mutex{rs.NewMutex("seen/read", expiry), rs.NewMutex("seen/chosen", expiry, chosen), rs.NewMutex("hidden/a", expiry)}
	for _, mutex := range mutexes {
		if err := mutex.Lock(); err != nil {
			t.Fatal(err)
		}
		if _, err := mutex.Extend(); err != nil {
			t.Fatal(err)
		}
	}
	fmt.Println(mutexes[0].Value())
	_, _ = fmt.Scanln()
	for _, mutex := range mutexes {
		if _, err := mutex.Unlock(); err != nil {
			t.Fatal(err)
		}
	}
	_, _ = fmt.Scanln()
}
