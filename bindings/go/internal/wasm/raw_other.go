//go:build !linux || race

package wasm

// Only Linux has raw system calls that programs can rely on. The race detector needs the ordinary ones, because they tell it that
// one client's release happens before another client's lock.

func receiveByRawSyscall(fd uintptr, to []byte) (int, error) { return receiveNow(fd, to) }
func sendByRawSyscall(fd uintptr, data []byte) (int, error)  { return sendNow(fd, data) }
