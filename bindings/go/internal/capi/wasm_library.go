//go:build !(cgo && (linux || darwin) && !redlock_wasm)

package capi

import (
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/libredlock/libredlock/bindings/go/internal/bubble"
	"github.com/libredlock/libredlock/bindings/go/internal/wasm"
)

// Backend is the way in which the program has the library.
const Backend = "wasm"

// HeaderNumber is 0, because the module is part of the program and cannot be too old for it.
const HeaderNumber = 0

// BatchSize is the maximum number of events per call.
const BatchSize = 64

// libraryFacts are what the library says without a handle.
type libraryFacts struct {
	version            string
	number             uint32
	statuses, outcomes [32]string
	err                error
}

var cachedFacts = sync.OnceValue(func() (f *libraryFacts) {
	bubble.Outside(func() { f = readFacts() })
	return f
})

func readFacts() *libraryFacts {
	in, err := wasm.New()
	if err != nil {
		return &libraryFacts{err: err}
	}
	in.Enter()
	defer in.Leave()
	defer in.Close()

	f := &libraryFacts{version: in.Text("redlock_version"), number: uint32(in.Call("redlock_version_number"))}
	for i := range f.statuses {
		f.statuses[i] = in.Text("redlock_status_text", uint64(uint32(-i)))
		f.outcomes[i] = in.Text("redlock_node_outcome_text", uint64(i))
	}
	f.err = in.Err()
	return f
}

// Precompile compiles the module now, and stores the result in the cache.
func Precompile() error { return wasm.Precompile() }

// VersionNumber returns the version of the library.
func VersionNumber() uint32 { return cachedFacts().number }

// Version returns the version of the library.
func Version() string { return cachedFacts().version }

// StatusText returns an English phrase for a status.
func StatusText(status int32) string { return phrase(cachedFacts().statuses[:], -status) }

// OutcomeText returns an English phrase for the outcome on a node.
func OutcomeText(outcome int32) string { return phrase(cachedFacts().outcomes[:], outcome) }

// phrase returns the last one, which is that for unknown numbers, if there is no other.
func phrase(phrases []string, i int32) string {
	if cachedFacts().err != nil {
		return "not supported"
	}
	return phrases[min(uint32(i), uint32(len(phrases)-1))]
}

// ResetMemory empties the node in memory with this URL, or all of them if it is nil.
func ResetMemory(url *string) *Failure { return changeMemory("redlock_reset_memory", url) }

// AdvanceMemory moves the clock of the node in memory with this URL, or of all of them if it is nil.
func AdvanceMemory(url *string, byMs uint64) *Failure {
	return changeMemory("redlock_advance_memory", url, byMs)
}

func changeMemory(function string, url *string, arguments ...uint64) (failure *Failure) {
	change := func(nodes *wasm.Instance) {
		var text uint64
		if url != nil {
			text, _ = nodes.CopyIn(*url)
		}
		_, failure = (&library{Instance: nodes}).callWithError(function, append([]uint64{text}, arguments...)...)
	}

	bubble.Outside(func() {
		if err := wasm.ChangeMemoryNodes(change); err != nil {
			failure = &Failure{Status: Internal, Message: err.Error()}
		}
	})
	return failure
}

// library is an instance of the module with at most one handle, so that clients do not wait for each other.
type library struct {
	*wasm.Instance
	handle uint64
	// request is the redlock_request_t of the last lock, or 0. lastRequest is what it contains, without the names.
	request     uint64
	lastRequest Request
	// turned is closed when the library has been driven. nil: nobody waits for that.
	turned    chan struct{}
	isClosing bool
}

// scheduleAndLeave ends calls that may have given the handle something to do.
func (l *library) scheduleAndLeave() {
	l.Schedule(int64(l.Call("redlock_timeout_ms", l.handle)))
	l.Leave()
}

// leaveAfterSubmit ends a call that has submitted an operation, and sends that now or in the next turn.
func (l *library) leaveAfterSubmit(send bool) {
	if send {
		l.Call("redlock_process", l.handle)
		l.scheduleAndLeave()
	} else {
		l.Schedule(0)
		l.Leave()
	}
}

func (l *library) announceTurn() {
	if l.turned != nil {
		close(l.turned)
		l.turned = nil
	}
}

// callForStatus calls a function that returns one.
func (l *library) callForStatus(name string, arguments ...uint64) int32 {
	return l.statusUnlessEnded(int32(l.Call(name, arguments...)))
}

func (l *library) statusUnlessEnded(status int32) int32 {
	switch err := l.Err(); {
	case err == nil:
		return status
	case errors.Is(err, wasm.ErrClosed):
		return Closed
	}
	return Internal
}

// callWithError calls a function that has one more parameter, for an error.
func (l *library) callWithError(name string, arguments ...uint64) (int32, *Failure) {
	place := l.Reserve(4)
	var all [8]uint64
	status := l.callForStatus(name, append(append(all[:0], arguments...), place)...)
	if status == Internal && l.Err() != nil {
		line, _, _ := strings.Cut(l.Err().Error(), "\n")
		return status, &Failure{Status: status, Message: fmt.Sprintf("%s: %s", StatusText(status), line)}
	}
	return status, takeFailure(l.object(l.Load(place)))
}

func flag(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}
