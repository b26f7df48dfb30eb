package redlock

import (
	"strings"

	"github.com/libredlock/libredlock/bindings/go/internal/capi"
)

// ResetMemory deletes the locks in the memory of this process, including their minimum hold times. Call it between tests. It never
// touches a server. A holder loses its lock as if the key had been deleted, and fencing tokens keep growing.
//
// Without arguments, it empties all nodes in memory, including those of parallel tests. Otherwise it empties the nodes with these
// URLs, if they exist. It stops with [ErrInvalid] at a URL that is not a memory://per-process URL.
func ResetMemory(urls ...string) error {
	if len(urls) == 0 {
		return resetMemory(nil)
	}
	for _, url := range urls {
		if err := resetMemory(&url); err != nil {
			return err
		}
	}
	return nil
}

func resetMemory(url *string) error {
	if url != nil && strings.Contains(*url, "\x00") {
		return invalidArgumentError("reset", "", "the URL contains a NUL byte")
	}
	if failure := capi.ResetMemory(url); failure != nil {
		return newError("reset", "", failure.Status, failure)
	}
	return nil
}
