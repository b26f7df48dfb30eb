package wasm

import (
	"unsafe"

	"golang.org/x/sys/windows"
)

// Both clocks are the precise ones. The others advance in ticks of up to 16 ms, and the library would count each tick as a step
// of the wall clock.

// Interrupt time continues while the machine sleeps. Windows 10, which Go requires, has this function.
var interruptTime = windows.NewLazySystemDLL("api-ms-win-core-realtime-l1-1-1.dll").NewProc("QueryInterruptTimePrecise")

func boottimeNs() int64 {
	var ticks int64
	_, _, _ = interruptTime.Call(uintptr(unsafe.Pointer(&ticks)))
	return ticks * 100
}

func realtimeNs() int64 {
	var now windows.Filetime
	windows.GetSystemTimePreciseAsFileTime(&now)
	return now.Nanoseconds()
}
