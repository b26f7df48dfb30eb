//go:build !cgo || redlock_wasm

package wasm

import (
	"os"
	"os/exec"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"
)

// The restriction cannot be lifted, so the test runs in a process of its own.
func TestTheInterpreterStaysWhereMemoryMayNotBecomeExecutable(t *testing.T) {
	if os.Getenv("DENY_EXECUTION") == "" {
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "DENY_EXECUTION=1")
		if output, err := child.CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, output)
		}
		return
	}
	if err := unix.Prctl(unix.PR_SET_MDWE, unix.PR_MDWE_REFUSE_EXEC_GAIN, 0, 0, 0); err != nil {
		t.Skip("this kernel has no PR_SET_MDWE: ", err)
	}
	var provided atomic.Pointer[module]
	var later deferredWork
	if err := loadFastestModule(&provided, t.TempDir(), &later); err != nil {
		t.Fatal(err)
	}
	if later.work(); isCompiled(provided.Load()) {
		t.Error("the module was compiled")
	}
}

func TestPrecompileFillsTheCacheOrSaysWhyNot(t *testing.T) {
	home := t.TempDir()
	os.Chmod(home, 0o700)
	t.Setenv("XDG_CACHE_HOME", home)
	t.Setenv("REDLOCK_WASM_CACHE", "off")
	if Precompile() == nil {
		t.Error("it has succeeded without a cache")
	}
	t.Setenv("REDLOCK_WASM_CACHE", "")
	if err := Precompile(); err != nil {
		t.Fatal(err)
	}
	var provided atomic.Pointer[module]
	var later deferredWork
	if err := loadFastestModule(&provided, cacheFolder(), &later); err != nil || hasCompiler && later.work != nil {
		t.Error("the next start does not use the cache: ", err)
	}
}
