package redlock

import (
	"strings"
	"time"

	"github.com/libredlock/libredlock/bindings/go/internal/capi"
)

// ResetMemory deletes the locks in the memory of this process, including their minimum hold times and the runs of [Client.Once].
// Call it between tests. It never touches a server.
// A holder loses its lock as if the key had been deleted, and fencing tokens keep growing.
//
// Without arguments, it empties all nodes in memory, including those of parallel tests. Otherwise it empties the nodes with these
// URLs, if they exist. It stops with [ErrInvalid] at a URL that is not a memory://per-process URL.
func ResetMemory(urls ...string) error { return changeMemory("reset", urls, capi.ResetMemory) }

// AdvanceMemory moves the clock of the nodes in memory forward, so that a test can call [Client.Once] again "tomorrow". Locks and
// minimum hold times expire as they would in that time, but no wait of a client ends sooner. It takes the same URLs as [ResetMemory].
func AdvanceMemory(d time.Duration, urls ...string) error {
	if d < 0 || isBelowMillisecond(d) {
		return invalidArgumentError("advance", "", "the time is "+d.String()+"; a day is 24*time.Hour")
	}
	return changeMemory("advance", urls, func(url *string) *capi.Failure { return capi.AdvanceMemory(url, uint64(d.Milliseconds())) })
}

// changeMemory calls change for each URL, or with nil for all nodes.
func changeMemory(op string, urls []string, change func(url *string) *capi.Failure) error {
	targets := []*string{nil}
	if len(urls) > 0 {
		targets = nil
		for _, url := range urls {
			targets = append(targets, &url)
		}
	}

	for _, url := range targets {
		if url != nil && strings.Contains(*url, "\x00") {
			return invalidArgumentError(op, "", "the URL contains a NUL byte")
		}
		if failure := change(url); failure != nil {
			return newError(op, "", failure.Status, failure)
		}
	}
	return nil
}
