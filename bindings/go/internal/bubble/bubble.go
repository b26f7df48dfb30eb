// Package bubble lets the client work in a bubble of testing/synctest.
//
// A bubble has a fake clock, and its channels and timers must not be touched from outside. The library needs the real clock and
// real sockets, so every call to it leaves the bubble. Nothing can wake a bubble from outside, so goroutines inside poll.
package bubble

import (
	"context"
	"runtime"
	"sync"
	"time"
)

// idleMax is how long a goroutine outside the bubbles waits for another task. It is short because tests look for leaked goroutines.
const idleMax = 100 * time.Millisecond

// tasks belongs to no bubble, because it is created when the program starts.
var tasks = make(chan func())

// Inside reports whether the calling goroutine is in a bubble. Only there does the time have no monotonic reading.
func Inside() bool {
	now := time.Now()
	return now == now.Round(0)
}

// Outside runs f in a goroutine that belongs to no bubble, which usually is the calling one. The fake clock stands still meanwhile.
func Outside(f func()) {
	if !Inside() {
		f()
		return
	}

	// running is locked until f has returned. A channel would belong to the bubble, so the task could not use it.
	var running sync.Mutex
	running.Lock()
	task := func() { defer running.Unlock(); f() }
	for {
		select {
		case tasks <- task:
			running.Lock()
			return
		default:
		}

		// A goroutine inherits the bubble of its creator, but synctest documents that cleanups run outside of all bubbles.
		runtime.AddCleanup(new(*byte), func(struct{}) { go runTasks() }, struct{}{})
		runtime.GC()
		runtime.Gosched()
	}
}

func runTasks() {
	for {
		select {
		case task := <-tasks:
			task()
		case <-time.After(idleMax):
			return
		}
	}
}

// Sleep lets the fake clock advance by d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
