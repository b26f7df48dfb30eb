//go:build !race

package wasm

import (
	"syscall"
	"unsafe"
)

// This file reads and writes a borrowed socket with raw system calls, of which Go's scheduler does not hear.
//
// An ordinary call wakes the runtime's monitor thread, which falls asleep whenever the program is idle. For a single caller, that
// happens once in every round trip. But the monitor also preempts goroutines, and without such a call it sleeps until the next timer.
// So raw calls are only for a borrowed socket, whose driver always has a timer of a few milliseconds. If a watcher used them, the work
// under a lock that it has waited for could keep all other goroutines from running, including the one that extends the lease.

// receiveByRawSyscall is like receiveNow.
func receiveByRawSyscall(fd uintptr, to []byte) (int, error) {
	return transferByRawSyscall(syscall.SYS_READ, fd, to)
}

// sendByRawSyscall is like sendNow.
func sendByRawSyscall(fd uintptr, data []byte) (int, error) {
	n, err := transferByRawSyscall(syscall.SYS_WRITE, fd, data)
	if err == errAgain {
		return 0, nil
	}
	return n, err
}

func transferByRawSyscall(call, fd uintptr, data []byte) (int, error) {
	for {
		switch n, _, errno := syscall.RawSyscall(call, fd, uintptr(unsafe.Pointer(unsafe.SliceData(data))), uintptr(len(data))); errno {
		case 0:
			return int(n), nil
		case syscall.EINTR:
		case syscall.EAGAIN:
			return 0, errAgain
		default:
			return 0, errno
		}
	}
}
