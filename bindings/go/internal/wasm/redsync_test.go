//go:build !cgo || redlock_wasm

package wasm_test

import (
	"testing"
	"time"

	"github.com/libredlock/libredlock/bindings/go/internal/proxytest"
	"github.com/libredlock/libredlock/bindings/go/internal/wasm"
	"github.com/libredlock/libredlock/bindings/go/redsync"
)

// This test is here because only this backend has clocks that a test can advance.
func TestRedsyncReplacesAConnectionThatTheNetworkHasForgotten(t *testing.T) {
	proxy := proxytest.Start(t)
	rs := redsync.New(redsync.NewPool(proxy.URL))
	defer rs.Close()
	name := t.Name() + time.Now().String()
	if err := rs.NewMutex(name + "/first").Lock(); err != nil {
		t.Fatal(err)
	}
	proxy.DropRequests()
	wasm.BootAheadNs.Add(int64(2 * time.Minute))
	wasm.WallAheadNs.Add(int64(2 * time.Minute))
	mutex := rs.NewMutex(name)
	if err := mutex.TryLock(); err != nil || len(mutex.Value()) != 24 {
		t.Errorf("%q: %v", mutex.Value(), err)
	}
}
