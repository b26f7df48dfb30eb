//go:build cgo && (linux || darwin) && !redlock_wasm

package capi

func newGate(fd int) (Gate, error) { return newPlainGate(fd) }
