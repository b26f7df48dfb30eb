// Package wasm runs libredlock as a WebAssembly module and is its host: it has the sockets, TLS, files and clocks. The interface
// is described in src/net/wasm/host.rs of libredlock, and tools/wasm builds the module.
package wasm

import (
	"context"
	_ "embed"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tetratelabs/wazero"
)

//go:embed redlock.wasm
var code []byte

// compilerDelay keeps the compiler from slowing down the first locks on a single core, and short programs from paying for it.
const compilerDelay = 500 * time.Millisecond

// module is the library in a form that can run. All instances of a process share it.
type module struct {
	runtime  wazero.Runtime
	compiled wazero.CompiledModule
}

// fastest is the module that instances are to run, once start has succeeded.
var fastest atomic.Pointer[module]

var start = sync.OnceValue(func() error {
	if !hasSockets {
		return errors.New("it needs the sockets of Unix or Windows")
	}
	return provide(&fastest, cacheFolder())
})

// provide stores a module without waiting for the compiler, which takes six times as long as the interpreter needs to start.
// Unless the folder has its result, it works in the background, and then replaces the module.
func provide(to *atomic.Pointer[module], folder string) error {
	if hasCode(folder) {
		if m, err := compile(folder); err == nil {
			to.Store(m)
			return nil
		}
		_ = os.RemoveAll(folder)
	}
	m, err := load(wazero.NewRuntimeConfigInterpreter())
	if err != nil {
		return err
	}
	to.Store(m)
	time.AfterFunc(compilerDelay, func() {
		m, err := compile(folder)
		if err != nil && folder != "" { // The disk may be full.
			m, err = compile("")
		}
		if err == nil {
			to.Store(m)
		}
	})
	return nil
}

// compile makes machine code of the library, or finds it in the folder. "": there is no cache.
func compile(folder string) (*module, error) {
	if folder == "" {
		return load(wazero.NewRuntimeConfig())
	}
	cache, err := wazero.NewCompilationCacheWithDir(folder)
	if err != nil {
		return nil, err
	}
	return load(wazero.NewRuntimeConfig().WithCompilationCache(cache))
}

func load(config wazero.RuntimeConfig) (*module, error) {
	ctx := context.Background()
	runtime := wazero.NewRuntimeWithConfig(ctx, config.WithDebugInfoEnabled(false))
	compiled, err := runtime.CompileModule(ctx, code)
	m := &module{runtime, compiled}
	if err == nil {
		err = m.provideImports(ctx)
	}
	if err != nil {
		_ = runtime.Close(ctx)
		return nil, err
	}
	return m, nil
}
