package wasm

import (
	"io/fs"
	"unsafe"

	"golang.org/x/sys/windows"
)

const hasSockets = true

// fionbio is FIONBIO of winsock2.h.
const fionbio = 0x8004667e

// setNonblocking affects only the calls of this file. Those of package net are overlapped.
func setNonblocking(fd uintptr) error {
	var on, returned uint32 = 1, 0
	return windows.WSAIoctl(windows.Handle(fd), fionbio, (*byte)(unsafe.Pointer(&on)), 4, nil, 0, &returned, nil, 0)
}

// receiveNow returns errAgain if nothing has arrived.
func receiveNow(fd uintptr, to []byte) (int, error) {
	var n, flags uint32
	err := windows.WSARecv(windows.Handle(fd), wsaBuffer(to), 1, &n, &flags, nil, nil)
	if err == windows.WSAEWOULDBLOCK {
		return 0, errAgain
	}
	return int(n), err
}

// sendNow returns 0 if the kernel has no room.
func sendNow(fd uintptr, data []byte) (int, error) {
	var n uint32
	err := windows.WSASend(windows.Handle(fd), wsaBuffer(data), 1, &n, 0, nil, nil)
	if err == windows.WSAEWOULDBLOCK {
		return 0, nil
	}
	return int(n), err
}

func wsaBuffer(data []byte) *windows.WSABuf {
	return &windows.WSABuf{Len: uint32(len(data)), Buf: unsafe.SliceData(data)}
}

// isFolderPrivate relies on the permissions that Windows gives to a user's profile.
func isFolderPrivate(fs.FileInfo, bool) bool { return true }
