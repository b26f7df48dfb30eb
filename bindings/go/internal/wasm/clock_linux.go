package wasm

import "golang.org/x/sys/unix"

// sleeplessClock continues while the machine is suspended.
const sleeplessClock = unix.CLOCK_BOOTTIME
