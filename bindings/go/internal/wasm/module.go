// Package wasm runs libredlock as a WebAssembly module and is its host: it has the sockets, TLS, files and clocks. The interface
// is described in src/net/wasm/host.rs of libredlock, and tools/wasm builds the module.
package wasm

import (
	"context"
	_ "embed"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"sync"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/experimental"
)

//go:embed redlock.wasm
var code []byte

// compilersMax limits the goroutines that compile, because each needs megabytes.
const compilersMax = 4

// module is the compiled library. All instances of a process share it.
type module struct {
	runtime  wazero.Runtime
	compiled wazero.CompiledModule
}

var shared = sync.OnceValues(func() (module, error) {
	if !hasSockets {
		return module{}, errors.New("it needs the sockets of Unix or Windows")
	}
	return load(cacheFolder())
})

// load compiles the library, or finds it in the folder. The cache only saves time: it may be missing, full or damaged.
func load(folder string) (module, error) {
	config := wazero.NewRuntimeConfig().WithDebugInfoEnabled(false)
	if folder != "" {
		if cache, err := wazero.NewCompilationCacheWithDir(folder); err == nil {
			if m, err := compile(config.WithCompilationCache(cache)); err == nil {
				return m, nil
			}
			_ = os.RemoveAll(folder)
		}
	}
	return compile(config)
}

func compile(config wazero.RuntimeConfig) (m module, err error) {
	ctx := experimental.WithCompilationWorkers(context.Background(), min(runtime.GOMAXPROCS(0), compilersMax))
	m.runtime = wazero.NewRuntimeWithConfig(ctx, config)
	if m.compiled, err = m.runtime.CompileModule(ctx, code); err == nil {
		err = m.provideImports(ctx)
	}
	if err != nil {
		_ = m.runtime.Close(ctx)
	}
	return m, err
}

// cacheFolder returns a folder that this user can write and no other, because its machine code is run. "": there is none.
func cacheFolder() string {
	caches, err := os.UserCacheDir()
	if err != nil || os.Getenv("REDLOCK_WASM_CACHE") == "off" {
		return ""
	}
	folder := privateFolder(filepath.Join(caches, "libredlock", "wasm"))
	if folder == "" {
		return ""
	}
	// Otherwise wazero would find it out after compiling, and drop the result.
	probe, err := os.CreateTemp(folder, "probe")
	if err != nil {
		return ""
	}
	_ = probe.Close()
	_ = os.Remove(probe.Name())
	return folder
}

// privateFolder makes a folder and returns its path without links, or "" if another user could change it or one above it.
func privateFolder(folder string) string {
	existing := folder
	for _, err := os.Stat(existing); err != nil && existing != filepath.Dir(existing); _, err = os.Stat(existing) {
		existing = filepath.Dir(existing)
	}
	// Under sudo, nothing is made in the home of the other user.
	if guarded(existing, true) == "" || os.MkdirAll(folder, 0o700) != nil {
		return ""
	}
	return guarded(folder, false)
}

// guarded is like privateFolder for one that exists. mayBeSticky: others may add entries to it, as to /tmp.
func guarded(folder string, mayBeSticky bool) string {
	folder, err := filepath.EvalSymlinks(folder)
	if err != nil || !filepath.IsAbs(folder) {
		return ""
	}
	for path := folder; ; path, mayBeSticky = filepath.Dir(path), true {
		if info, err := os.Lstat(path); err != nil || !isOurs(info, mayBeSticky) {
			return ""
		}
		if path == filepath.Dir(path) {
			return folder
		}
	}
}
