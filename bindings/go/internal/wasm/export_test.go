package wasm

import "sync/atomic"

// What tests do to the clocks of all instances.
var (
	BootAheadNs, WallAheadNs atomic.Int64
	IsClockBroken            atomic.Bool
)

func init() {
	bootClock = func() int64 { return boottimeNs() + BootAheadNs.Load() }
	wallClock = func() int64 {
		if IsClockBroken.Load() {
			panic("a bug made for this test")
		}
		return realtimeNs() + WallAheadNs.Load()
	}
}
