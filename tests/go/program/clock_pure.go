//go:build !cgo || redlock_wasm

package main

import (
	"sync/atomic"
	_ "unsafe" // for go:linkname
)

//go:linkname wallClock github.com/libredlock/libredlock/bindings/go/internal/wasm.wallClock
var wallClock func() int64

var aheadNs atomic.Int64

func init() {
	system := wallClock
	wallClock = func() int64 { return system() + aheadNs.Load() }
}

func stepClock(seconds int) { aheadNs.Add(int64(seconds) * 1e9) }
