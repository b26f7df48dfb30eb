package wasm

import "golang.org/x/sys/unix"

// sleeplessClock continues while the machine sleeps: it is mach_continuous_time.
const sleeplessClock = unix.CLOCK_MONOTONIC_RAW
