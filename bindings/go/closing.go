package redlock

import (
	"context"
	"runtime"
	"time"

	"github.com/libredlock/libredlock/bindings/go/internal/bubble"
	"github.com/libredlock/libredlock/bindings/go/internal/capi"
)

// Close closes the client without releasing its locks, which stay taken until their TTL expires. Calls in progress return
// [ErrClosed], and so does every later call. The contexts of all leases end. Use [Client.Shutdown] to release the locks too.
//
// Close waits at most the node timeout, for nodes that do not have their keys yet. It always returns nil.
func (c *Client) Close() error {
	c.engine.close()
	runtime.KeepAlive(c)
	return nil
}

// Shutdown closes the client, releases its locks, and waits until the nodes have confirmed this.
//
// A function that runs in [Client.Do] or [Client.Lead] is told to stop through its context. Its lock is no longer extended, and is
// released as soon as the function returns. Shutdown waits for that, but no longer than the TTL.
//
// If ctx ends first, the error matches [ErrUnknown] and the error of ctx. The client still releases each remaining lock when its
// function returns. To shut down from inside such a function, pass the function's own context, so that Shutdown does not wait for
// its caller.
func (c *Client) Shutdown(ctx context.Context) error {
	isConfirmed := c.engine.shutdown(ctx)
	runtime.KeepAlive(c)
	if !isConfirmed {
		return contextError(ctx, "close", "", capi.Unknown, nil)
	}
	return nil
}

// closeTimeoutMs limits a close that does not release.
const closeTimeoutMs = 1000

// close closes the handle without releasing leases.
func (e *engine) close() {
	if !e.isClosing.CompareAndSwap(false, true) {
		return
	}
	leases := e.fail(capi.Closed)
	bubble.Outside(func() { e.finishClose(closeTimeoutMs) })
	reportClose(leases)
}

// shutdown releases all leases and closes the handle. It reports whether the nodes confirmed this before ctx ended.
func (e *engine) shutdown(ctx context.Context) (isConfirmed bool) {
	if e.isClosing.CompareAndSwap(false, true) {
		leases := e.fail(capi.Closed)
		bubble.Outside(func() { e.beginRelease(leases) })
		reportClose(leases)
	}
	for bubble.Inside() && !e.isDrained() && bubble.Sleep(ctx, pollMin) {
	}
	select {
	case <-e.closed:
		return true
	case <-ctx.Done():
	}
	bubble.Outside(func() { isConfirmed = e.sendReleases() })
	return isConfirmed
}

// reportClose tells the observer about the leases that nobody is going to unlock.
func reportClose(leases []*leaseState) {
	for _, s := range leases {
		if !s.hasWork && s.isReachable() {
			s.report.released(nil)
		}
	}
}

// beginRelease releases the leases under which no function runs. Each function releases its own lease when it returns, so the
// handle stays open until then, or until all those keys have expired.
func (e *engine) beginRelease(leases []*leaseState) {
	var longest time.Duration
	for _, s := range leases {
		longest = max(longest, s.windDown())
	}
	go func() {
		select {
		case <-e.drained:
		case <-time.After(longest):
		}
		e.finishClose(noLimit)
	}()
}

// releaseLate releases and frees a lease whose client is being closed. The function that held it may be the last thing that the
// program waits for, so the release is sent before this returns.
func (e *engine) releaseLate(lease capi.Lease) {
	lease.UnlockNowait()
	lease.Free()
	e.dispatchRest()
}

// sendReleases makes sure that the releases so far have been sent, because the process may end now. It reports whether the handle
// has been freed, which implies that they are confirmed.
func (e *engine) sendReleases() (isFreed bool) {
	e.mu.RLock()
	if isFreed = e.freed; !isFreed {
		e.submitQueued()
		if e.isDrained() {
			e.handle.Close(false, 0)
		}
	}
	e.mu.RUnlock()
	e.dispatchRest()
	return isFreed
}

// fail ends all operations and leases, and lets no new ones begin. It releases nothing, and returns the leases.
func (e *engine) fail(status int32) (leases []*leaseState) {
	var waiting []uint64
	e.tables.Lock()
	if e.ended == capi.OK {
		e.ended = status
	}
	for tag, op := range e.ops {
		if op.lease != nil {
			op.cancelled, waiting = true, append(waiting, tag)
		}
		op.done <- result{Status: status}
		delete(e.ops, tag)
	}
	for _, s := range e.leases {
		leases = append(leases, s)
	}
	e.checkDrained()
	e.tables.Unlock()
	for _, s := range leases {
		s.end(code(status), nil)
	}
	bubble.Outside(func() { e.cancel(waiting...) })
	return leases
}

// checkDrained needs the mutex of the tables.
func (e *engine) checkDrained() {
	if e.ended != capi.OK && len(e.leases) == 0 && !e.isDrained() {
		close(e.drained)
	}
}

func (e *engine) isDrained() bool {
	select {
	case <-e.drained:
		return true
	default:
		return false
	}
}

// dispatchRest drives the library until it has no more events, whoever else drives it.
func (e *engine) dispatchRest() {
	batch := capi.NewBatch()
	defer batch.Free()
	for events := 1; events > 0; {
		events, _ = e.turn(0, batch)
	}
}

// finishClose closes and frees the handle. It waits at most timeoutMs for the nodes to confirm the releases so far.
func (e *engine) finishClose(timeoutMs int64) {
	e.isHalted.Store(true)
	e.submitQueued()
	e.handle.Close(false, timeoutMs)
	if e.credentials != nil {
		e.credentials.stop()
	}
	// Freeing a lost lease would release its keys under a function that still runs, but a closed handle sends nothing.
	for _, s := range e.fail(capi.Closed) {
		s.free()
	}
	// Leases that were acquired in the meantime are in the final events.
	e.dispatchRest()
	e.callDriver()
	e.gate.Free()
	<-e.stopped
	e.logReports()
	e.mu.Lock()
	e.freed = true
	e.handle.Free()
	e.batch.Free()
	e.mu.Unlock()
	close(e.closed)
}
