//go:build cgo && (linux || darwin) && !redlock_wasm && redlock_static

package capi

// The header and the static library in this folder, where `make dist-go` puts them, one for each platform: the default in that
// module. `go mod vendor` would not copy a folder without Go files.

/*
#cgo CFLAGS: -I${SRCDIR}
#cgo LDFLAGS: ${SRCDIR}/libredlock.a -lpthread -ldl -lm
*/
import "C"
