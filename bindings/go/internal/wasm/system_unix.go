//go:build unix

package wasm

import (
	"io/fs"
	"os"
	"syscall"
)

const hasSockets = true

// setNonblocking has nothing to do: package net makes its sockets so.
func setNonblocking(uintptr) error { return nil }

// receiveNow returns errAgain if nothing has arrived.
func receiveNow(fd uintptr, to []byte) (int, error) {
	for {
		switch n, err := syscall.Read(int(fd), to); err {
		case syscall.EINTR:
		case syscall.EAGAIN:
			return 0, errAgain
		default:
			return n, err
		}
	}
}

// sendNow returns 0 if the kernel has no room.
func sendNow(fd uintptr, data []byte) (int, error) {
	n, err := syscall.Write(int(fd), data)
	if err == syscall.EAGAIN || err == syscall.EINTR {
		return 0, nil
	}
	return n, err
}

// isFolderPrivate reports whether only this user and root can replace the entries of a folder.
func isFolderPrivate(info fs.FileInfo, mayBeSticky bool) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && (stat.Uid == 0 || int(stat.Uid) == os.Geteuid()) &&
		(info.Mode()&0o022 == 0 || mayBeSticky && info.Mode()&fs.ModeSticky != 0)
}
