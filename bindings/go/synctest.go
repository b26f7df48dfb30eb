package redlock

import (
	"context"
	"errors"
	"time"

	"github.com/libredlock/libredlock/bindings/go/internal/bubble"
	"github.com/libredlock/libredlock/bindings/go/internal/capi"
)

// In a bubble of testing/synctest, waits poll, so that the fake clock can advance for the goroutine that holds the lock. These are
// the limits of the interval, in fake time.
const (
	bubblePauseMin = 100 * time.Millisecond
	bubblePauseMax = 10 * time.Second
)

// bubbleWatchInterval is how often, in fake time, a lease in a bubble checks whether it has ended.
const bubbleWatchInterval = time.Second

func (e *engine) runOutsideBubble(op, resource string, lease *leaseState, begin beginFunc) (r result, err error) {
	bubble.Outside(func() { r, err = e.runOperation(context.Background(), op, resource, lease, begin) })
	return r, err
}

func (s *leaseState) unlockOutsideBubble() (err error) {
	bubble.Outside(func() { err = s.unlock(context.Background(), 0) })
	return err
}

// lockInBubble makes single attempts, and counts the wait of the request in fake time. The interval grows with the wait, so that a
// fake day takes seconds at most.
func (e *engine) lockInBubble(ctx context.Context, r *request, s *leaseState) error {
	single, begun, waitMs := *r, time.Now(), r.WaitMs
	single.WaitMs = 0
	if r.IsOnce && waitMs == noLimit {
		waitMs = r.EveryMs / 10 * 9
	} else if !r.IsOnce && waitMs != 0 {
		single.Retries = 0
	}

	for retries := int64(0); ; retries++ {
		err := e.lock(ctx, &single, s)
		if r.IsOnce && errors.Is(err, ErrNotAcquired) && e.isRunOver(ctx, r.Resource) {
			return err
		}

		waited := time.Since(begun)
		pause := min(max(waited/10, bubblePauseMin), bubblePauseMax)
		if waitMs != noLimit {
			pause = min(pause, durationFromMs(waitMs)-waited)
		}
		if pause <= 0 || retries == r.Retries || !errors.Is(err, ErrNotAcquired) && !errors.Is(err, ErrNoQuorum) {
			return err
		}
		if !bubble.Sleep(ctx, pause) {
			return contextError(ctx, "lock", r.Resource, capi.Cancelled, nil)
		}
	}
}

// isRunOver reports whether a single attempt of Once was skipped for good, because there is no run to stand by for.
func (e *engine) isRunOver(ctx context.Context, name string) bool {
	found, err := e.service.inspect(ctx, name)
	return err == nil && (found.LastRun == nil && !found.Held || found.LastRun != nil && found.LastRun.State == RunDone)
}

// waitReadyInBubble alternates between waiting in real time and in fake time, so that a deadline of ctx can pass.
func (e *engine) waitReadyInBubble(ctx context.Context) (r result) {
	for {
		bubble.Outside(func() {
			limited, cancel := context.WithTimeout(context.Background(), bubblePauseMin)
			defer cancel()
			r = e.waitReady(limited)
		})
		if r.Status != capi.Cancelled || !bubble.Sleep(ctx, bubblePauseMin) {
			return r
		}
	}
}

// watchInBubble passes on the end of a lease that was acquired in a bubble. Goroutines outside the bubble must not do that.
func (s *leaseState) watchInBubble() {
	if s.announceEnd() {
		return
	}
	time.AfterFunc(bubbleWatchInterval, s.watchInBubble)
}
