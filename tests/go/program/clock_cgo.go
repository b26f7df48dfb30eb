//go:build cgo && !redlock_wasm

package main

// #define _GNU_SOURCE
// #include <dlfcn.h>
// static void step(int seconds) { ((void (*)(int))dlsym(RTLD_DEFAULT, "step_clock"))(seconds); }
import "C"

// stepClock needs tests/support/clock.c in LD_PRELOAD.
func stepClock(seconds int) { C.step(C.int(seconds)) }
