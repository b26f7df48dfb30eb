package redlock

import (
	"context"
	"errors"
	"time"

	"github.com/libredlock/libredlock/bindings/go/internal/bubble"
	"github.com/libredlock/libredlock/bindings/go/internal/capi"
)

// stopDelayMax is how long a job that has failed waits for a stop. A shutdown may reach the job's child process first.
const stopDelayMax = 200 * time.Millisecond

// Once runs a scheduled job on one machine. Every machine calls it on the same schedule, and every is the shortest gap in that
// schedule. One call runs f, and the others stand by until that run has ended. It reports whether this call has run f.
//
// If the machine that runs f is stopped or dies, a standby starts the job again from its beginning. A machine counts as stopped if f
// returns an error after ctx was cancelled, the client was closed or the lock was lost. Any other error or a panic fails the run,
// also after the deadline of ctx. So if the context of f ends before the work is complete, return an error, not nil.
//
// A call that has run f returns what [Client.Do] would. Any other call returns:
//
//   - no error if the run is done, or still in progress when the wait ends
//   - [ErrRunFailed] if the run has failed on another machine
//   - [ErrRunMissed] if nobody could run the job
//   - [ErrCanceled] or [ErrClosed] if ctx or a close has ended the wait
//
// A deployment replaces the standbys too, so each machine should also call Once with [WithResume] when it starts.
//
// A call stands by for 90 % of the interval, or for the time in [WithWait]. Once also accepts [WithRetryFailed], [WithNoTakeover],
// [WithTTL], [WithMaxHold] and [WithFence]. After f, it waits until the servers have recorded the end of the run, or until ctx ends.
func (c *Client) Once(ctx context.Context, name string, every time.Duration, f func(ctx context.Context) error,
	options ...LockOption) (ran bool, err error) {
	r := c.newRequest(name, DefaultTTL, options)
	if r.Retries != capi.RetriesOfHandle {
		return false, invalidArgumentError("once", name, "WithRetries is not for Once, which stands by until its wait ends")
	}
	r.IsOnce, r.EveryMs = true, max(every.Milliseconds(), 0)
	prepareForWork(r)

	lease, err := c.lock(ctx, r)
	if hasStatus(err, ErrNotAcquired) {
		// The library may warn that the run was done long ago, and the process may end next.
		bubble.Outside(c.engine.logReports)
		return false, nil
	}
	if err != nil {
		return false, err
	}

	return true, lease.runAndRelease(ctx, func(work context.Context) error {
		hasSucceeded := false
		defer func() {
			if !hasSucceeded {
				bubble.Sleep(work, stopDelayMax)
			}
			isStopping := errors.Is(ctx.Err(), context.Canceled) || c.engine.isClosing.Load()
			if hasSucceeded || !isStopping {
				lease.state.finish(hasSucceeded)
			}
		}()
		err := f(work)
		hasSucceeded = err == nil
		return err
	})
}

// finish gives the library the outcome of a run, which the release then records.
func (s *leaseState) finish(hasSucceeded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	bubble.Outside(func() { s.handle.Finish(hasSucceeded) })
}

func onceOption(flag uint32) LockOption { return func(r *request) { r.OnceFlags |= flag } }

// WithResume lets [Client.Once] join a run that is unfinished, but begin none. Such a call stands by like any other, so give it a
// goroutine of its own.
func WithResume() LockOption { return onceOption(capi.OnceResume) }

// WithRetryFailed lets this call of [Client.Once] repeat a run that has failed. A run is given up after three starts.
func WithRetryFailed() LockOption { return onceOption(capi.OnceRetryFailed) }

// WithNoTakeover makes [Client.Once] start the job at most once for each run, even if its machine is stopped or dies.
func WithNoTakeover() LockOption { return onceOption(capi.OnceNoTakeover) }
