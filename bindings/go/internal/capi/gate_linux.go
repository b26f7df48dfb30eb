//go:build cgo && (linux || darwin) && !redlock_wasm

package capi

import (
	"os"
	"syscall"
)

// epollGate gives Go's netpoller an epoll set that contains the handle's descriptor while the gate is open. The netpoller would
// otherwise wake a thread for every change, even if no goroutine waits for it.
type epollGate struct {
	*plainGate
	watched int
}

func newGate(fd int) (Gate, error) {
	epoll, err := syscall.EpollCreate1(syscall.EPOLL_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	plain, err := addToNetpoller(epoll)
	return epollGate{plain, fd}, err
}

func (g epollGate) Run(step func() bool) { _ = g.raw.Read(func(uintptr) bool { return step() }) }

// Open adds the descriptor instead of modifying an entry, because only that makes the netpoller see what is readable already.
func (g epollGate) Open() bool {
	return syscall.EpollCtl(g.fd, syscall.EPOLL_CTL_ADD, g.watched, &syscall.EpollEvent{Events: syscall.EPOLLIN}) == nil
}

func (g epollGate) Shut() { _ = syscall.EpollCtl(g.fd, syscall.EPOLL_CTL_DEL, g.watched, nil) }
