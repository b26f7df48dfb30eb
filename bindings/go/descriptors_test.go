//go:build linux && cgo && !redlock_wasm

package redlock

import (
	"errors"
	"os"
	"os/exec"
	"regexp"
	"syscall"
	"testing"
)

func TestALackOfDescriptorsIsNamed(t *testing.T) {
	// The limit applies to the whole process.
	if os.Getenv("REDLOCK_TEST_DESCRIPTORS") == "" {
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "REDLOCK_TEST_DESCRIPTORS=1")
		if output, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, output)
		}
		return
	}
	// Go's netpoller takes its descriptors with the first file.
	if _, err := os.ReadFile(os.DevNull); err != nil {
		t.Fatal(err)
	}
	isInternal := false
	for limit := range uint64(100) {
		if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: limit, Max: 100}); err != nil {
			t.Fatal(err)
		}
		client, err := New([]string{"memory://per-process"})
		if err == nil {
			client.Close()
			break
		}
		isInternal = isInternal || errors.Is(err, ErrInternal)
		if !regexp.MustCompile(`descriptor|many open files`).MatchString(err.Error()) {
			t.Error(limit, err)
		}
	}
	if !isInternal {
		t.Error("no limit gave ErrInternal")
	}
}
