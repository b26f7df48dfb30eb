package redlock

import (
	"context"
	"runtime"
	"time"

	"github.com/libredlock/libredlock/bindings/go/internal/bubble"
	"github.com/libredlock/libredlock/bindings/go/internal/capi"
)

// Lease is an acquired lock. Any number of goroutines may call its methods at once.
//
// End every lease with [Lease.Unlock] or [Lease.Detach]. If a forgotten lease is garbage-collected, the client logs an error. That
// neither releases the lock nor ends its automatic extension.
type Lease struct {
	_      noCopy
	client *Client // keeps the client alive as long as its leases
	state  *leaseState
	// cleanup notices a forgotten lease. Do and Lead cannot forget theirs.
	cleanup runtime.Cleanup
}

func newLease(c *Client, s *leaseState) *Lease {
	l := &Lease{client: c, state: s}
	if !s.hasWork {
		l.cleanup = runtime.AddCleanup(l, s.handleLeak, c)
	}
	return l
}

// Context returns a context that is cancelled when the lease ends: with cause [ErrLost] if the lease was lost,
// [ErrReleased] after an unlock, [ErrClosed] if the client was closed, and [ErrInternal] after a bug in the library. It has
// the values of the context that the lock was acquired with. That context only limits the wait for the lock, unless
// [WithCallerContext] is given; see also [Lease.WithContext].
func (l *Lease) Context() context.Context { return l.state.context() }

// WithContext returns a context that ends with the lease, like [Lease.Context], and also with parent. Call the returned
// function when the work is done.
func (l *Lease) WithContext(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(leaseContext{parent, l.state})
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
func (l *Lease) Err() error { return l.state.endError() }

// Done returns a channel that is closed when [Lease.Context] ends.
func (l *Lease) Done() <-chan struct{} { return l.Context().Done() }

// Resource returns the name of the locked resource, or the first one of several. With any of them and the token, another
// process can release the lock.
func (l *Lease) Resource() string { return l.state.resource }

// Token returns the owner token that identifies the holder. Another process can pass it to [Client.UnlockToken].
func (l *Lease) Token() string { return l.state.token }

// Fence returns the fencing token, which is larger than that of every earlier lease on the resource, or 0 without
// [WithFence]. Store it in the resource before you read, and send it with every write. Each time, the resource must
// atomically refuse a token that is smaller than the one it has.
func (l *Lease) Fence() uint64 { return l.state.fence }

// Remaining returns how long the lease still holds the lock, or 0 if the lease has ended. It contacts no node.
func (l *Lease) Remaining() time.Duration { return l.state.remaining() }

// Until returns when the lease ends, or the zero time if it has already ended. An extension moves this time forward; it
// moves back when a node is found to have lost the key.
func (l *Lease) Until() time.Time {
	if left := l.Remaining(); left > 0 {
		return time.Now().Add(left)
	}
	return time.Time{}
}

// Unlock releases the lock. It needs no context and waits at most the node timeout ([WithNodeTimeout]). The lease has
// ended whatever the result. After [ErrLost] or [ErrClosed], another client may have held the lock in the meantime. After
// [ErrUnknown] and [ErrNoQuorum], each remaining key is deleted when its node answers again, or expires with its TTL.
func (l *Lease) Unlock() error { return l.UnlockContext(context.Background()) }

// UnlockContext is like [Lease.Unlock], but waits until ctx ends. The release is sent even if ctx has already ended. If the
// lease had expired before the call, and the nodes have not confirmed the release by then, the error is [ErrLost].
func (l *Lease) UnlockContext(ctx context.Context) error { return l.release(ctx, 0) }

// release waits for the nodes until ctx has ended and the grace period has passed.
func (l *Lease) release(ctx context.Context, grace time.Duration) error {
	s := l.state
	l.cleanup.Stop()
	s.end(ErrReleased, nil)

	var err error
	if bubble.Inside() {
		err = s.unlockOutsideBubble()
	} else {
		err = s.unlock(ctx, grace)
	}

	s.observation.ended(err)
	runtime.KeepAlive(l)
	return err
}

// unlock releases the lock of a lease that has ended.
func (s *leaseState) unlock(ctx context.Context, grace time.Duration) error {
	handle, isFirst := s.takeHandle()
	if !isFirst {
		return s.errorAfterEnd("unlock")
	}

	// Shutdown closes the handle after the last lease, so the release must have been submitted by then.
	defer s.unregister()
	return s.engine.service.unlock(ctx, s, handle, grace)
}

// DropMinHold gives up the minimum hold time ([WithMinHold]), so that others can get the lock as soon as it is released. Call it
// before [Lease.Unlock] if the work has failed and another machine should retry it.
func (l *Lease) DropMinHold() {
	l.state.mu.Lock()
	defer l.state.mu.Unlock()
	bubble.Outside(l.state.handle.DropMinHold)
}

// Detach ends the lease without releasing the lock, so that another process can take it over by its owner token, with
// [Client.ExtendToken] and [Client.UnlockToken]. The lease's context ends with the cause [ErrReleased], and the observer hears of
// a release.
func (l *Lease) Detach() {
	s := l.state
	l.cleanup.Stop()
	s.end(ErrReleased, nil)
	s.free()
	s.observation.ended(nil)
	runtime.KeepAlive(l)
}

// Extend extends the lock to last ttl from now. If ttl is 0, it uses the TTL that the lock was acquired with. A lock
// that would last longer is not shortened. After any error except [ErrLost], the lease continues for [Lease.Remaining].
func (l *Lease) Extend(ctx context.Context, ttl time.Duration) error {
	s := l.state
	if ttl == 0 {
		ttl = s.ttl
	}
	defer runtime.KeepAlive(l)
	return s.engine.service.extend(ctx, s, ttl)
}

// errorAfterEnd returns the error of a call on a lease that has ended.
func (s *leaseState) errorAfterEnd(op string) error {
	status, failure := s.statusAfterEnd()
	return newError(op, s.resource, status, failure)
}

// statusAfterEnd tells what a call on a lease that has ended returns.
func (s *leaseState) statusAfterEnd() (int32, *capi.Failure) {
	if status, ok := s.endCause.(code); ok {
		return int32(status), s.loss
	}
	if s.isTakenByClose.Load() {
		return capi.Closed, nil
	}
	return capi.Lost, &capi.Failure{Message: "already released"}
}

func (r result) err(op, resource string) error {
	if r.Status == capi.OK {
		return nil
	}
	return newError(op, resource, r.Status, r.Failure)
}

func (r result) errWithContext(ctx context.Context, op, resource string) error {
	if r.Status == capi.Cancelled && ctx.Err() != nil {
		return contextError(ctx, op, resource, capi.Cancelled, r.Failure)
	}
	return r.err(op, resource)
}
