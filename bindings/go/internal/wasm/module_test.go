//go:build unix && (!cgo || redlock_wasm)

package wasm

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tetratelabs/wazero"
)

const hasCompiler = runtime.GOARCH == "amd64" || runtime.GOARCH == "arm64"

func isCompiled(m *module) bool {
	instance, _ := m.runtime.InstantiateModule(context.Background(), m.compiled, wazero.NewModuleConfig().WithName(""))
	return !strings.Contains(fmt.Sprintf("%T", instance.ExportedFunction("start")), "interpreter")
}

func TestTheInterpreterRunsUntilTheCacheHasCode(t *testing.T) {
	if !hasCompiler {
		t.Skip("wazero has no compiler for this machine")
	}
	folder := t.TempDir()
	waitsForCompiler := func() bool {
		var provided atomic.Pointer[module]
		if err := loadFastestModule(&provided, folder, &deferredWork{openInstances: 1}); err != nil {
			t.Fatal(err)
		}
		first := provided.Load()
		for end := time.Now().Add(time.Minute); !isCompiled(provided.Load()); time.Sleep(20 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatal("the interpreter is not replaced")
			}
		}
		return !isCompiled(first)
	}
	if !waitsForCompiler() || waitsForCompiler() {
		t.Fatal("only the second start can use the cache")
	}
	files, _ := filepath.Glob(folder + "/*/*")
	contents, _ := os.ReadFile(files[0])
	// The start of the file is a table that wazero's own checksum does not cover.
	contents[64]++
	os.WriteFile(files[0], contents, 0o600)
	if !waitsForCompiler() || waitsForCompiler() {
		t.Error("a damaged cache was used, or is not made again")
	}
	os.Rename(files[0], files[0]+".1.tmp")
	if hasCode, _ := pruneCache(folder); hasCode {
		t.Error("a program that ended while it wrote has left no code")
	}
}

func TestTheCompilerStartsOnlyWhileAnInstanceIsOpen(t *testing.T) {
	var later deferredWork
	started := make(chan struct{})
	later.schedule(0, func() { close(started) })
	if later.addOpenInstances(0); later.work == nil {
		t.Fatal("it has started without an instance")
	}
	later.addOpenInstances(1)
	<-started
}

// An instance that moves takes only its memory along.
func TestTheStackPointerIsTheOnlyVariableOutsideTheMemory(t *testing.T) {
	const globalSection, mutableI32, end = 6, "\x7f\x01\x41", 0x0b
	var globals []byte
	for rest := moduleBytes[8:]; globals == nil; {
		size, n := binary.Uvarint(rest[1:])
		if rest[0] == globalSection {
			globals = rest[1+n:][:size]
		}
		rest = rest[1+n+int(size):]
	}
	var variables []string
	for rest := globals[1:]; len(rest) > 0; {
		_, n := binary.Uvarint(rest[3:])
		if rest[3+n] != end {
			t.Fatalf("an unknown kind of global: % x", rest)
		}
		if rest[1] != 0 {
			variables = append(variables, string(rest[:3]))
		}
		rest = rest[4+n:]
	}
	if !slices.Equal(variables, []string{mutableI32}) {
		t.Errorf("% x", variables)
	}
}

func TestNoCodeIsTakenFromWhereOthersCanWrite(t *testing.T) {
	home, _ := filepath.EvalSymlinks(t.TempDir())
	os.Chmod(home, 0o700)
	folder := filepath.Join(home, "cache", "wasm")
	if privateFolder(folder) != folder {
		t.Fatal("a private folder is refused")
	}
	for open, mode := range map[string]os.FileMode{home: 0o707, filepath.Dir(folder): 0o770, folder: 0o777 | os.ModeSticky} {
		if os.Chmod(open, mode); privateFolder(folder) != "" {
			t.Error(open, mode)
		}
		os.Chmod(open, 0o700)
	}
	if os.Chown(home, os.Geteuid()+1, -1) == nil && privateFolder(folder) != "" {
		t.Error("it belongs to another user")
	}
}
