package redlock

import (
	"context"
	"time"

	"github.com/libredlock/libredlock/bindings/go/internal/bubble"
	"github.com/libredlock/libredlock/bindings/go/internal/capi"
)

// lockService is everything that a test mode replaces. realService asks the servers through the library, and fakeService in
// testmode.go answers by itself.
type lockService interface {
	// lock waits for a lock, and fills in its lease.
	lock(ctx context.Context, r *request, s *leaseState) error
	extend(ctx context.Context, s *leaseState, ttl time.Duration) error
	// unlock releases the lock of a lease that has ended, and frees the handle that the caller has taken from it. It waits for the
	// nodes until ctx has ended and the grace period has passed.
	unlock(ctx context.Context, s *leaseState, handle capi.Lease, grace time.Duration) error
	// remaining returns how long a lease that has not ended still holds the lock. It needs s.mu.
	remaining(s *leaseState) time.Duration
	// marginCheckInterval returns how often a leader compares the remaining time of its lease with its margin.
	marginCheckInterval(s *leaseState, margin time.Duration) time.Duration

	extendToken(ctx context.Context, resource, token string, ttl time.Duration) error
	unlockToken(ctx context.Context, resource, token string) error
	forceUnlock(ctx context.Context, resource string, anyToken bool) (removed int, err error)
	inspect(ctx context.Context, resource string) (*Inspection, error)

	// waitReady and stats need handleMu, and a handle that has not been freed.
	waitReady(canceller capi.Canceller) result
	stats() (Stats, error)
}

// realService is the lockService of a client that uses its servers.
type realService struct{ engine *engine }

func (service realService) lock(ctx context.Context, r *request, s *leaseState) error {
	if s.isInBubble {
		return service.engine.lockInBubble(ctx, r, s)
	}
	return service.engine.lock(ctx, r, s)
}

func (service realService) extend(ctx context.Context, s *leaseState, ttl time.Duration) error {
	_, err := service.engine.runUnlessCancelled(ctx, "extend", s.resource, func(tag uint64, _ bool) (int32, *capi.Failure) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.endCause != nil {
			return s.statusAfterEnd()
		}
		return s.handle.SubmitExtend(uint64(max(ttl.Milliseconds(), 0)), tag)
	})
	return err
}

func (service realService) unlock(ctx context.Context, s *leaseState, handle capi.Lease, grace time.Duration) error {
	e := service.engine
	// Only a call that may stop waiting needs to know this.
	isLate := ctx.Done() != nil && (handle.IsOverdue() || handle.RemainingMs() <= 0)

	isSubmitted := false
	o, err := e.submit("unlock", s.resource, nil, func(tag uint64, send bool) (int32, *capi.Failure) {
		isSubmitted = true
		return handle.SubmitUnlock(e.handle, tag, send)
	})
	if err != nil {
		if !isSubmitted { // The client is being closed.
			e.releaseDuringClose(handle)
		}
		return err
	}

	return e.awaitRelease(ctx, o, s.resource, grace, isLate)
}

func (realService) remaining(s *leaseState) (left time.Duration) {
	bubble.Outside(func() { left = durationFromMs(max(s.handle.RemainingMs(), 0)) })
	return left
}

func (realService) marginCheckInterval(s *leaseState, margin time.Duration) time.Duration {
	if s.isInBubble {
		// The deadline is in real time, so frequent checks in fake time would only slow down the test.
		return s.ttl
	}
	return max(margin/checksPerMargin, time.Millisecond)
}

func (service realService) extendToken(ctx context.Context, resource, token string, ttl time.Duration) error {
	e := service.engine
	_, err := e.runUnlessCancelled(ctx, "extend", resource, func(tag uint64, _ bool) (int32, *capi.Failure) {
		return e.handle.SubmitExtendToken(resource, token, uint64(max(ttl.Milliseconds(), 0)), tag)
	})
	return err
}

func (service realService) unlockToken(ctx context.Context, resource, token string) error {
	e := service.engine
	begin := func(tag uint64, _ bool) (int32, *capi.Failure) {
		return e.handle.SubmitUnlockToken(resource, token, tag)
	}
	if bubble.Inside() {
		_, err := e.runOutsideBubble("unlock", resource, nil, begin)
		return err
	}

	o, err := e.submit("unlock", resource, nil, begin)
	if err != nil {
		return err
	}
	return e.credentials.attachProviderError(e.awaitRelease(ctx, o, resource, 0, false))
}

func (service realService) forceUnlock(ctx context.Context, resource string, anyToken bool) (removed int, err error) {
	e := service.engine
	r, err := e.runUnlessCancelled(ctx, opForceUnlock, resource, func(tag uint64, _ bool) (int32, *capi.Failure) {
		return e.handle.SubmitForceUnlock(resource, anyToken, tag)
	})
	return r.Removed, err
}

func (service realService) inspect(ctx context.Context, resource string) (*Inspection, error) {
	e := service.engine
	r, err := e.runUnlessCancelled(ctx, "inspect", resource, func(tag uint64, _ bool) (int32, *capi.Failure) {
		return e.handle.SubmitInspect(resource, tag)
	})
	if err != nil {
		return nil, err
	}
	return newInspection(r.Inspection), nil
}

func (service realService) waitReady(canceller capi.Canceller) result {
	status, failure := service.engine.handle.WaitReady(canceller)
	return result{Status: status, Failure: failure}
}

func (service realService) stats() (Stats, error) {
	read, status, failure := service.engine.handle.Stats()
	if status != capi.OK {
		return Stats{}, newError("stats", "", status, failure)
	}
	return newStats(read), nil
}
