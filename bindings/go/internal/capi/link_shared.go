//go:build cgo && (linux || darwin) && !redlock_wasm && !redlock_static

package capi

// The default: the library found by pkg-config, whose .pc file `make install` installs.

/*
#cgo pkg-config: redlock
*/
import "C"
