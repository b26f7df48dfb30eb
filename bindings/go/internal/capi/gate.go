//go:build cgo && (linux || darwin) && !redlock_wasm

package capi

/*
#include <fcntl.h>
#include <poll.h>

static int gate_copy(int fd) { return fcntl(fd, F_DUPFD_CLOEXEC, 0); }

// After an error the caller looks again.
static int gate_is_readable(int fd)
{
    struct pollfd ready = {fd, POLLIN, 0};
    return poll(&ready, 1, 0) != 0;
}
*/
import "C"

import (
	"os"
	"syscall"
	"time"
)

// NewGate returns the gate of the handle, or the status of the library, or the error of the system.
func (h Handle) NewGate() (Gate, int32, error) {
	fd := h.Fd()
	if fd < 0 {
		return nil, int32(fd), nil
	}
	gate, err := newGate(fd)
	return gate, OK, err
}

// plainGate is always open: Go's netpoller watches a copy of the handle's descriptor.
type plainGate struct {
	fd   int
	file *os.File
	raw  syscall.RawConn
}

func newPlainGate(fd int) (Gate, error) {
	copied, err := C.gate_copy(C.int(fd))
	if copied < 0 {
		return nil, os.NewSyscallError("fcntl", err)
	}
	return addToNetpoller(int(copied))
}

// addToNetpoller gives a descriptor to Go's netpoller.
func addToNetpoller(fd int) (*plainGate, error) {
	if err := syscall.SetNonblock(fd, true); err != nil {
		_ = syscall.Close(fd)
		return nil, os.NewSyscallError("fcntl", err)
	}

	file := os.NewFile(uintptr(fd), "redlock")
	raw, err := file.SyscallConn()
	if err == nil {
		// This fails if the netpoller has refused the descriptor.
		err = file.SetReadDeadline(time.Time{})
	}
	if err != nil {
		_ = file.Close()
		return nil, err
	}
	return &plainGate{fd, file, raw}, nil
}

func (g *plainGate) Run(step func() bool) {
	// Read waits in the netpoller whenever the function returns false. The netpoller reports only changes.
	_ = g.raw.Read(func(fd uintptr) bool {
		for !step() {
			if C.gate_is_readable(C.int(fd)) == 0 {
				return false
			}
		}
		return true
	})
}

func (g *plainGate) Open() bool { return true }
func (g *plainGate) Shut()      {}
func (g *plainGate) Free()      { _ = g.file.Close() }
