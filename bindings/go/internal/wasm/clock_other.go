//go:build !linux && !darwin && !windows

package wasm

import "time"

// boot lies in the past, because the clock must not be 0.
var boot = time.Now().Add(-time.Hour)

// boottimeNs may stand still while the machine sleeps. The wall clock then gains on it, which the library counts against every
// lease: a lease is the shorter of what the two clocks say.
func boottimeNs() int64 { return int64(time.Since(boot)) }

func realtimeNs() int64 { return time.Now().UnixNano() }
