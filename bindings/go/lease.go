package redlock

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"time"

	"github.com/libredlock/libredlock/bindings/go/internal/capi"
)

// Lease is an acquired lock. Any number of goroutines may call its methods at once.
//
// End every lease with [Lease.Unlock]. If a forgotten lease is garbage-collected, this is logged, but the lock is not
// released: its key stays on the nodes until its TTL expires.
type Lease struct {
	_      noCopy
	client *Client // keeps the client alive as long as its leases
	state  *leaseState
}

// leaseState is the engine's part of a lease. It has no reference to the Lease, which can therefore be
// garbage-collected.
type leaseState struct {
	engine   *engine
	resource string
	ttl      time.Duration
	tag      uint64
	token    string
	fence    uint64
	work     <-chan struct{} // of the request
	// endsWithCaller means that ctx ends with values.
	endsWithCaller bool

	report report
	// isEndangered means that its last extension has failed. It is guarded by the tables of the engine.
	isEndangered bool

	mu sync.Mutex
	// loss says why the lease was lost.
	loss *capi.Failure
	// handle stays after a loss, until Unlock: if the lock was also extended by its token, only its owner knows when it ends.
	handle capi.Lease
	ended  error // nil while it is held
	// values is the context that the lock was acquired with. ctx is derived from it on first use.
	values context.Context
	ctx    context.Context
	cancel context.CancelCauseFunc
}

func newLeaseState(ctx context.Context, e *engine, r *request) *leaseState {
	return &leaseState{engine: e, resource: r.Resource, ttl: duration(r.TTLMs), work: r.work, values: ctx, endsWithCaller: r.endsWithCaller}
}

func (s *leaseState) begin(event *capi.Event) {
	s.handle, s.token, s.fence = event.Lease, event.Token, event.Fence
}

func (s *leaseState) context() context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx == nil {
		parent := s.values
		if !s.endsWithCaller {
			parent = context.WithoutCancel(parent)
		}
		s.ctx, s.cancel = context.WithCancelCause(withFence(parent, s.fence))
		if s.ended != nil {
			s.cancel(s.ended)
		}
	}
	return s.ctx
}

// over records why the lease ended. It returns a function that cancels the lease's context, to be called without the mutex.
func (s *leaseState) over(why error) (tell func()) {
	s.ended = why
	cancel := s.cancel
	if cancel == nil {
		return func() {}
	}
	return func() { cancel(why) }
}

// end records why the lease ended. Only the first reason is kept.
func (s *leaseState) end(why error) {
	s.mu.Lock()
	if s.ended != nil {
		s.mu.Unlock()
		return
	}
	tell := s.over(why)
	s.mu.Unlock()
	tell()
}

// lose ends a lease that was not released.
func (s *leaseState) lose(why *capi.Failure) {
	s.mu.Lock()
	s.loss = why
	s.mu.Unlock()
	s.end(ErrLost)
	s.report.lost(newError("hold", s.resource, capi.Lost, why))
}

// warn says in the log why the lease could not extend itself, while there is time.
func (s *leaseState) warn(why *capi.Failure) {
	s.mu.Lock()
	left := time.Duration(max(s.handle.RemainingMs(), 0)) * time.Millisecond
	s.mu.Unlock()
	s.engine.log.Warn("redlock: a lock cannot be extended at the moment", "resource", s.resource, "left", left,
		"reason", newError("extend", s.resource, capi.NoQuorum, why))
}

// take returns the handle after the end. The caller must free it.
func (s *leaseState) take() (handle capi.Lease) {
	s.mu.Lock()
	defer s.mu.Unlock()
	handle, s.handle = s.handle, capi.Lease{}
	return handle
}

func (s *leaseState) unregister() {
	s.engine.tables.Lock()
	delete(s.engine.leases, s.tag)
	s.engine.tables.Unlock()
}

// leaked runs when the Lease has been garbage-collected. Its context may still be in use and ends with the lease.
func (s *leaseState) leaked() {
	s.mu.Lock()
	defer s.mu.Unlock()
	handle := s.handle
	s.handle = capi.Lease{}
	defer handle.Free()
	if s.ended != nil {
		return
	}
	left := time.Duration(max(handle.RemainingMs(), 0)) * time.Millisecond
	tell := s.over(ErrLost)
	go s.unregister()
	time.AfterFunc(left, tell)
	s.engine.log.Error("redlock: a lease was garbage-collected without Unlock; its key stays until its TTL expires",
		"resource", s.resource, "left", left)
}

func newLease(c *Client, s *leaseState) *Lease {
	l := &Lease{client: c, state: s}
	runtime.AddCleanup(l, (*leaseState).leaked, s)
	return l
}

// Context returns a context that is cancelled when the lease ends: with cause [ErrLost] if the lease was lost,
// [ErrReleased] after an unlock, [ErrClosed] if the client was closed, and [ErrInternal] after a bug in the library. It has
// the values of the context that the lock was acquired with. That context only limits the wait for the lock, unless
// [WithCallerContext] is given; see also [Lease.WithContext]. It does not keep the lease: a Lease that nothing refers to is
// garbage-collected, no longer extends itself, and ends.
func (l *Lease) Context() context.Context { return l.state.context() }

// WithContext returns a context that ends with the lease, like [Lease.Context], and also with parent. Call the returned
// function when the work is done.
func (l *Lease) WithContext(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(withFence(parent, l.Fence()))
	over := l.Context()
	end := func() { cancel(context.Cause(over)) }
	if over.Err() != nil {
		end() // AfterFunc would do this a moment later.
	}
	stop := context.AfterFunc(over, end)
	return ctx, func() { stop(); cancel(context.Canceled) }
}

// Err returns nil while the lease is held, and afterwards why it has ended: [ErrReleased], or an [Error] that says why the lock was
// lost.
func (l *Lease) Err() error {
	s := l.state
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended == ErrLost && s.loss != nil {
		return newError("hold", s.resource, capi.Lost, s.loss)
	}
	return s.ended
}

// Done returns a channel that is closed when [Lease.Context] ends.
func (l *Lease) Done() <-chan struct{} { return l.Context().Done() }

// Resource returns the name of the locked resource, or the first one of several. With any of them and the token, another
// process can release the lock.
func (l *Lease) Resource() string { return l.state.resource }

// Token returns the token that identifies the holder. Another process can pass it to [Client.UnlockToken].
func (l *Lease) Token() string { return l.state.token }

// Fence returns the fencing token, which is larger than that of every earlier lease on the resource, or 0 without
// [WithFence]. Send it with every write, and let the resource reject smaller ones.
func (l *Lease) Fence() uint64 { return l.state.fence }

// Remaining returns how long the lease still holds the lock, or 0 if the lease has ended. It contacts no node.
func (l *Lease) Remaining() time.Duration {
	l.state.mu.Lock()
	defer l.state.mu.Unlock()
	if l.state.ended != nil {
		return 0
	}
	return time.Duration(max(l.state.handle.RemainingMs(), 0)) * time.Millisecond
}

// Until returns when the lease ends, or the zero time if it has already ended. An extension moves this time forward; it
// moves back when a node is found to have lost the key.
func (l *Lease) Until() time.Time {
	if left := l.Remaining(); left > 0 {
		return time.Now().Add(left)
	}
	return time.Time{}
}

// Unlock releases the lock. It needs no context and waits at most the node timeout ([WithNodeTimeout]). The lease has
// ended whatever the result. After [ErrLost], another client may have held the lock in the meantime. After [ErrUnknown]
// and [ErrNoQuorum], each remaining key is deleted when its node answers again, or expires with its TTL.
func (l *Lease) Unlock() error { return l.UnlockContext(context.Background()) }

// UnlockContext is like [Lease.Unlock], but waits until ctx ends. The release is sent even if ctx has already ended.
func (l *Lease) UnlockContext(ctx context.Context) error {
	err := l.unlock(ctx)
	l.state.report.released(err)
	return err
}

func (l *Lease) unlock(ctx context.Context) error {
	s := l.state
	s.unregister()
	s.end(ErrReleased)
	handle := s.take()
	if !handle.Valid() {
		status, failure := endedAs(s.ended)
		return newError("unlock", s.resource, status, failure)
	}
	isSubmitted := false
	o, err := s.engine.submit("unlock", s.resource, nil, func(tag uint64, send bool) (int32, *capi.Failure) {
		isSubmitted = true
		return handle.SubmitUnlock(s.engine.handle, tag, send)
	})
	if err != nil {
		if !isSubmitted { // The client is being closed.
			handle.UnlockNowait()
			handle.Free()
		}
		return err
	}
	r, ok := s.engine.waitWhile(ctx, o)
	runtime.KeepAlive(l)
	if !ok {
		s.engine.forget(o)
		return contextError(ctx, "unlock", s.resource, capi.Cancelled, nil)
	}
	return r.err("unlock", s.resource)
}

// DropMinHold gives up the minimum ([WithMinHold]) of a lock that was not used, or whose work has failed: others can get the
// lock as soon as it is released. Call it before [Lease.Unlock].
func (l *Lease) DropMinHold() {
	l.state.mu.Lock()
	defer l.state.mu.Unlock()
	l.state.handle.DropMinHold()
}

// Detach ends the lease without releasing the lock, so that another mutex or process can release it by its token with
// [Client.UnlockToken]. The lease's context ends with cause [ErrReleased].
func (l *Lease) Detach() {
	s := l.state
	s.unregister()
	s.end(ErrReleased)
	s.take().Free()
	runtime.KeepAlive(l)
}

// Extend extends the lock to last ttl from now. If ttl is 0, it uses the TTL that the lock was acquired with. A lock
// that would last longer is not shortened. After any error except [ErrLost], the lease continues for [Lease.Remaining].
func (l *Lease) Extend(ctx context.Context, ttl time.Duration) error {
	s := l.state
	if ttl == 0 {
		ttl = s.ttl
	}
	_, err := l.client.call(ctx, "extend", s.resource, func(tag uint64, _ bool) (int32, *capi.Failure) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.ended != nil {
			return endedAs(s.ended)
		}
		return s.handle.SubmitExtend(uint64(max(ttl.Milliseconds(), 0)), tag)
	})
	runtime.KeepAlive(l)
	return err
}

func isLost(err error) bool { return errors.Is(err, ErrLost) }

// endedAs tells what a call on a lease that has ended returns.
func endedAs(why error) (int32, *capi.Failure) {
	if status, ok := why.(code); ok {
		return int32(status), nil
	}
	return capi.Lost, &capi.Failure{Message: "already released"}
}

func (r result) err(op, resource string) error {
	if r.Status == capi.OK {
		return nil
	}
	return newError(op, resource, r.Status, r.Failure)
}

func (r result) errIn(ctx context.Context, op, resource string) error {
	if r.Status == capi.Cancelled && ctx.Err() != nil {
		return contextError(ctx, op, resource, capi.Cancelled, r.Failure)
	}
	return r.err(op, resource)
}
