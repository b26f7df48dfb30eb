//go:build !(cgo && (linux || darwin) && !redlock_wasm)

package capi

import (
	"math"
	"strings"
	"sync"
	"time"

	"github.com/libredlock/libredlock/bindings/go/internal/wasm"
)

// closingInterval is how often a handle that is being closed is driven while nothing arrives.
const closingInterval = 5 * time.Millisecond

type (
	// Handle is a redlock_t.
	Handle struct{ *library }
	// Options is a redlock_options_t, for one handle.
	Options struct {
		*library
		p uint64
	}
	// Canceller ends [Handle.WaitReady].
	Canceller struct {
		cancelled chan struct{}
		// Cancel ends all current and future waits that carry the canceller.
		Cancel func()
	}
	// Batch has room for the events fetched by one call.
	Batch struct{ events *[BatchSize]Event }
)

// NewOptions creates options, and the instance of the library for their handle.
func NewOptions() (Options, error) {
	in, err := wasm.New()
	if err != nil {
		return Options{}, err
	}
	in.Enter()
	defer in.Leave()
	p := in.Size("redlock_options_new")
	return Options{&library{Instance: in}, p}, in.Err()
}

// Free frees options.
func (o Options) Free() {
	o.Enter()
	defer o.Leave()
	o.Call("redlock_options_free", o.p)
	if o.handle == 0 {
		o.Close()
	}
}

// SetString sets a string option. Only the key prefix may contain NUL bytes.
func (o Options) SetString(name, value string) int32 {
	o.Enter()
	defer o.Leave()
	at, length := o.CopyIn(value)
	switch {
	case name == "key_prefix":
		return o.callForStatus("redlock_options_set_key_prefix_bytes", o.p, at, length)
	case strings.Contains(value, "\x00") || int(length) < len(value):
		return Invalid
	}
	return o.callForStatus("redlock_options_set_"+name, o.p, at)
}

// SetNumber sets a numeric option.
func (o Options) SetNumber(name string, value int64) int32 {
	isNarrow := name == "protocol" || name == "restart_guard"
	if value < 0 && name != "retry_count" || isNarrow && value > math.MaxInt32 {
		return Invalid
	}
	o.Enter()
	defer o.Leave()
	return o.callForStatus("redlock_options_set_"+name, o.p, uint64(value))
}

// KeepHandshakes says that the connect timeout is not the program's own choice.
func (o Options) KeepHandshakes() {
	o.Enter()
	defer o.Leave()
	o.Call("redlock_options_keep_handshakes", o.p)
}

// UseBase64Tokens makes generated tokens look like those of redsync.
func (o Options) UseBase64Tokens() {
	o.Enter()
	defer o.Leave()
	o.Call("redlock_options_use_base64_tokens", o.p)
}

// SplitServers returns the URLs in a list as people write it into a variable.
func (o Options) SplitServers(list string) []string {
	o.Enter()
	defer o.Leave()
	text, length := o.CopyIn(list)
	lines := o.Reserve(int(length) + 1)
	o.Call("redlock_split_servers", text, lines, length+1)
	return splitLines(o.TextAt(lines))
}

// ParseDefaults reads the values of the variables for min_replicas and the TTL.
func (o Options) ParseDefaults(minReplicas, ttl string) (Defaults, *Failure) {
	o.Enter()
	defer o.Leave()
	first, _ := o.CopyIn(minReplicas)
	second, _ := o.CopyIn(ttl)
	place := o.Reserve(4)
	_, failure := o.callWithError("redlock_defaults_parse", first, second, place)
	return takeDefaults(o.object(o.Load(place))), failure
}

// DefaultRestartGuard applies the value of the variable for the restart guard, unless that option is set.
func (o Options) DefaultRestartGuard(value string) *Failure {
	o.Enter()
	defer o.Leave()
	text, _ := o.CopyIn(value)
	_, failure := o.callWithError("redlock_options_default_restart_guard", o.p, text)
	return failure
}

// New creates a handle.
func New(urls []string, o Options) (Handle, int32, *Failure) {
	if failure := checkURLs(urls); failure != nil {
		return Handle{}, failure.Status, failure
	}

	o.Enter()
	defer o.scheduleAndLeave()
	list, place := o.Reserve(4*len(urls)), o.Reserve(4)
	for i, url := range urls {
		at, _ := o.CopyIn(url)
		o.Store(list+uint64(4*i), at)
	}

	status, failure := o.callWithError("redlock_new", list, uint64(len(urls)), o.p, place)
	o.handle = o.Load(place)
	return Handle{o.library}, status, failure
}

// Close closes the handle and waits at most timeoutMs until the nodes have confirmed all releases.
func (h Handle) Close(release bool, timeoutMs int64) (int32, *Failure) {
	h.Enter()
	defer h.Leave()
	if h.isClosing {
		return OK, nil
	}
	h.isClosing = true
	h.announceTurn()

	for {
		h.ReturnSocket()
		if status, failure := h.callWithError("redlock_close", h.handle, flag(release), uint64(timeoutMs)); status != Interrupted {
			return status, failure
		}

		h.Leave()
		select {
		case <-h.Due:
		case <-time.After(closingInterval):
		}
		h.Enter()
	}
}

// Free frees the handle and its leases.
func (h Handle) Free() {
	h.Enter()
	defer h.Leave()
	h.Call("redlock_free", h.handle)
	h.Instance.Close()
}

// WaitReady waits until a quorum of nodes is ready.
func (h Handle) WaitReady(canceller Canceller) (int32, *Failure) {
	for {
		h.Enter()
		status, failure := h.callWithError("redlock_wait_ready", h.handle, math.MaxUint64) // -1: no limit
		if h.turned == nil {
			h.turned = make(chan struct{})
		}
		turned := h.turned
		h.scheduleAndLeave()
		if status != Interrupted {
			return status, failure
		}

		select {
		case <-turned:
		case <-canceller.cancelled:
			failure.Status, failure.Message = Cancelled, strings.Replace(failure.Message, StatusText(Interrupted), StatusText(Cancelled), 1)
			return Cancelled, failure
		}
	}
}

// WantsCredentials reports whether any node waits for SetCredentials or FailCredentials.
func (h Handle) WantsCredentials() bool {
	h.Enter()
	defer h.scheduleAndLeave()
	return h.Size("redlock_credentials_wanted", h.handle) != 0
}

// SetCredentials replaces the login of all nodes. An empty text leaves that of the URL or the options.
func (h Handle) SetCredentials(username, password string, lifetimeMs int64) (int32, *Failure) {
	if failure := checkLogin(username, password); failure != nil {
		return failure.Status, failure
	}

	h.Enter()
	defer h.scheduleAndLeave()
	var texts [2]uint64
	for i, text := range []string{username, password} {
		if text != "" {
			texts[i], _ = h.CopyIn(text)
		}
	}
	return h.callWithError("redlock_set_credentials", h.handle, i32(AllNodes), texts[0], texts[1], uint64(lifetimeMs))
}

// FailCredentials tells the library why there are no new credentials.
func (h Handle) FailCredentials(reason string) {
	h.Enter()
	defer h.scheduleAndLeave()
	text, _ := h.CopyIn(reason)
	h.callWithError("redlock_fail_credentials", h.handle, i32(AllNodes), text)
}

func i32(number int32) uint64 { return uint64(uint32(number)) }

// NewCanceller creates a canceller.
func NewCanceller() Canceller {
	cancelled := make(chan struct{})
	return Canceller{cancelled, sync.OnceFunc(func() { close(cancelled) })}
}

// Free has nothing to do.
func (Canceller) Free() {}

// NewBatch allocates a batch.
func NewBatch() Batch { return Batch{new([BatchSize]Event)} }

// Free has nothing to do.
func (Batch) Free() {}

// Take returns an event, which now belongs to the caller. Call it once for each.
func (b Batch) Take(i int) (event Event) {
	event, b.events[i] = b.events[i], Event{}
	return event
}

// Turn calls redlock_process until there are events, at most for about wait, and returns their number in the batch.
func (h Handle) Turn(wait time.Duration, batch Batch) (count int, status int32) {
	h.Enter()
	defer h.scheduleAndLeave()
	if wait == 0 {
		h.ReadArrivedBytes()
		return h.process(batch)
	}

	for until := time.Now().Add(wait); ; h.Sleep() {
		h.ClearWakeup()
		count, status = h.process(batch)
		leftMs := time.Until(until).Milliseconds()
		if count > 0 || status != OK || leftMs <= 0 {
			return count, status
		}
		// As an unsigned number, "no limit" is the largest.
		h.Schedule(int64(min(h.Call("redlock_timeout_ms", h.handle), uint64(leftMs))))
	}
}

// Process sends the submitted operations, and leaves the events and any failure to the next Turn.
func (h Handle) Process() {
	h.Enter()
	defer h.scheduleAndLeave()
	h.ReadArrivedBytes()
	h.Call("redlock_process", h.handle)
}

func (h Handle) process(batch Batch) (count int, status int32) {
	h.announceTurn()
	status = h.callForStatus("redlock_process", h.handle)

	events := h.Reserve(4 * BatchSize)
	count = int(h.Size("redlock_next_events", h.handle, events, BatchSize))
	for i := range count {
		batch.events[i] = h.takeEvent(h.Load(events + uint64(4*i)))
	}

	if h.Err() != nil {
		// An event that was read in part would look like a success.
		return 0, h.statusUnlessEnded(status)
	}
	return count, status
}

// channelGate leaves the socket to the caller that drives the library while it is shut.
type channelGate struct {
	*library
	closed chan struct{}
}

// NewGate returns the gate of the handle.
func (h Handle) NewGate() (Gate, int32, error) {
	return channelGate{h.library, make(chan struct{})}, OK, nil
}

func (g channelGate) Run(step func() bool) {
	for !step() {
		select {
		case <-g.Due:
		case <-g.closed:
			return
		}
	}
}

func (g channelGate) Open() bool {
	g.Enter()
	defer g.Leave()
	g.ReturnSocket()
	return true
}

func (g channelGate) Shut() {
	g.Enter()
	defer g.Leave()
	g.BorrowSocket()
}

func (g channelGate) Free() { close(g.closed) }

// ReleaseGraceMs returns how long a cancelled caller should wait for a release, or -1 if it needs no limit.
func (h Handle) ReleaseGraceMs() int64 {
	h.Enter()
	defer h.scheduleAndLeave()
	return int64(h.Call("redlock_release_grace_ms", h.handle))
}

// PursueReleases reports whether a released lock would stay taken if the process ended now, and then reconnects without delay.
func (h Handle) PursueReleases() bool {
	h.Enter()
	defer h.scheduleAndLeave()
	return h.Size("redlock_pursue_releases", h.handle) != 0
}
