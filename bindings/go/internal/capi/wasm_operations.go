//go:build !(cgo && (linux || darwin) && !redlock_wasm)

package capi

// Lease is a redlock_lease_t. Like NULL in C, the zero value does nothing.
type Lease struct {
	*library
	p uint64
}

// SubmitLock submits a lock.
func (h Handle) SubmitLock(r *Request) (int32, *Failure) { return h.lock("redlock_submit_lock", r) }

// CheckLock returns the error that SubmitLock would return, and sends nothing.
func (h Handle) CheckLock(r *Request) (int32, *Failure) { return h.lock("redlock_check_request", r) }

func (h Handle) lock(function string, r *Request) (int32, *Failure) {
	h.Enter()
	defer h.leaveAfterSubmit(r.Send)
	if r.IsOnce {
		// Such a request belongs to one call.
		h.freeRequest()
		defer h.freeRequest()
	}
	if whyInvalid := h.fillRequest(r); whyInvalid != "" {
		h.freeRequest()
		return Invalid, &Failure{Status: Invalid, Message: StatusText(Invalid) + ": " + whyInvalid}
	}

	h.lastRequest = *r
	h.lastRequest.Resource, h.lastRequest.More = "", nil
	return h.callWithError(function, h.handle, h.request)
}

func (h Handle) freeRequest() {
	h.Call("redlock_request_free", h.request)
	h.request = 0
}

// fillRequest fills the redlock_request_t. Calls of the module are expensive, so it sets only what differs from the last lock. If an
// argument is invalid, it says which one.
func (h Handle) fillRequest(r *Request) (whyInvalid string) {
	last, isNew := &h.lastRequest, h.request == 0
	if isNew {
		h.request = h.Size("redlock_request_new")
	}

	refuses := func(setter string, value, before int64) bool {
		return (isNew || value != before) && int32(h.Call(setter, h.request, uint64(value))) != OK
	}
	refusesText := func(setter, text string) bool {
		var at, length uint64
		if text != "" {
			at, length = h.CopyIn(text)
		}
		return int32(h.Call(setter, h.request, at, length)) != OK
	}
	setFlag := func(setter string, value, before bool) { refuses(setter, int64(flag(value)), int64(flag(before))) }

	if refusesText("redlock_request_set_resource_bytes", r.Resource) {
		return "the resource is empty or too long"
	}
	for _, name := range r.More {
		if refusesText("redlock_request_add_resource_bytes", name) {
			return "a resource is empty or too long, or there are too many"
		}
	}

	switch {
	case (isNew || r.Token != last.Token) && refusesText("redlock_request_set_token_bytes", r.Token):
		return "WithToken is too long"
	case refuses("redlock_request_set_ttl_ms", r.TTLMs, last.TTLMs):
		return "WithTTL is out of range; ten seconds are 10*time.Second"
	case refuses("redlock_request_set_retries", r.Retries, last.Retries):
		return "WithRetries is out of range"
	case r.MaxHoldMs < 0 || refuses("redlock_request_set_max_hold_ms", r.MaxHoldMs, last.MaxHoldMs):
		return "WithMaxHold is negative"
	case r.MinHoldMs < 0 || refuses("redlock_request_set_min_hold_ms", r.MinHoldMs, last.MinHoldMs):
		return "WithMinHold is out of range"
	case refuses("redlock_request_set_limit", r.Limit, last.Limit):
		return "WithLimit is out of range; it must be 1 to 128 (for more permits, use several names)"
	}

	if r.IsOnce {
		// If this refuses its arguments, the lock call says why.
		h.Call("redlock_request_set_once", h.request, uint64(r.EveryMs), uint64(r.OnceFlags))
	}

	// These accept every value that the package passes.
	if !r.IsOnce || r.WaitMs >= 0 {
		refuses("redlock_request_set_wait_ms", r.WaitMs, last.WaitMs)
	}
	h.Call("redlock_request_set_tag", h.request, r.Tag)
	setFlag("redlock_request_set_fence", r.Fence, last.Fence)
	setFlag("redlock_request_set_auto_extend", r.AutoExtend, last.AutoExtend)
	setFlag("redlock_request_set_watch", r.Watch, last.Watch)
	setFlag("redlock_request_set_shared", r.Shared, last.Shared)
	setFlag("redlock_request_set_nested", r.Nested, last.Nested)
	setFlag("redlock_request_set_token_is_new", r.IsTokenNew, last.IsTokenNew)
	setFlag("redlock_request_set_report_remaining", r.ReportRemaining, last.ReportRemaining)
	return ""
}

// SubmitUnlockToken submits a release by token.
func (h Handle) SubmitUnlockToken(resource, token string, tag uint64) (int32, *Failure) {
	h.Enter()
	defer h.scheduleAndLeave()
	r, rn := h.CopyIn(resource)
	t, tn := h.CopyIn(token)
	return h.callWithError("redlock_submit_unlock_token_bytes", h.handle, r, rn, t, tn, tag)
}

// SubmitExtendToken submits an extension by token.
func (h Handle) SubmitExtendToken(resource, token string, ttlMs, tag uint64) (int32, *Failure) {
	h.Enter()
	defer h.scheduleAndLeave()
	r, rn := h.CopyIn(resource)
	t, tn := h.CopyIn(token)
	return h.callWithError("redlock_submit_extend_token_bytes", h.handle, r, rn, t, tn, ttlMs, tag)
}

// SubmitForceUnlock submits a forced unlock.
func (h Handle) SubmitForceUnlock(resource string, anyToken bool, tag uint64) (int32, *Failure) {
	h.Enter()
	defer h.scheduleAndLeave()
	r, rn := h.CopyIn(resource)
	if anyToken {
		return h.callWithError("redlock_submit_force_unlock_any_token", h.handle, r, rn, tag)
	}
	return h.callWithError("redlock_submit_force_unlock_bytes", h.handle, r, rn, tag)
}

// SubmitInspect submits an inspection.
func (h Handle) SubmitInspect(resource string, tag uint64) (int32, *Failure) {
	h.Enter()
	defer h.scheduleAndLeave()
	r, rn := h.CopyIn(resource)
	return h.callWithError("redlock_submit_inspect_bytes", h.handle, r, rn, tag)
}

// Cancel ends the operations with this tag.
func (h Handle) Cancel(tag uint64) {
	h.Enter()
	defer h.scheduleAndLeave()
	h.Call("redlock_cancel", h.handle, tag)
}

// Valid reports whether there is a lease.
func (l Lease) Valid() bool { return l.p != 0 }

// SubmitUnlock submits the release of the lease and frees the lease.
func (l Lease) SubmitUnlock(h Handle, tag uint64, send bool) (int32, *Failure) {
	h.Enter()
	defer h.leaveAfterSubmit(send)
	defer h.Call("redlock_lease_free", l.p)
	return h.callWithError("redlock_submit_unlock", l.p, tag)
}

// SubmitExtend submits an extension.
func (l Lease) SubmitExtend(ttlMs, tag uint64) (int32, *Failure) {
	if !l.Valid() {
		return Invalid, nil
	}
	l.Enter()
	defer l.scheduleAndLeave()
	return l.callWithError("redlock_submit_extend", l.p, ttlMs, tag)
}

// DropMinHold lets others get the lock as soon as it is released, in spite of its minimum.
func (l Lease) DropMinHold() { l.call("redlock_lease_drop_min_hold") }

// Finish sets the outcome of a scheduled job's run, before the release.
func (l Lease) Finish(hasSucceeded bool) { l.call("redlock_lease_finish", flag(hasSucceeded)) }

// StopExtending lets the lease end with its TTL.
func (l Lease) StopExtending() { l.call("redlock_lease_stop_extending") }

// ReportLoss makes the library report the loss of the lease even if it does not extend itself.
func (l Lease) ReportLoss() { l.call("redlock_lease_report_loss", 1) }

// UnlockNowait releases the lock without waiting.
func (l Lease) UnlockNowait() { l.call("redlock_unlock_nowait") }

// Free frees the lease without unlocking.
func (l Lease) Free() { l.call("redlock_lease_free") }

// RemainingMs returns the remaining time of the lease.
func (l Lease) RemainingMs() int64 { return int64(l.call("redlock_lease_remaining_ms")) }

// IsOverdue reports whether the deadline has passed. Unlike RemainingMs, it does not mark the lease as lost. It is false once the
// lease has been marked.
func (l Lease) IsOverdue() bool { return uint32(l.call("redlock_lease_is_overdue")) != 0 }

func (l Lease) call(name string, arguments ...uint64) uint64 {
	if !l.Valid() {
		return 0
	}
	l.Enter()
	defer l.scheduleAndLeave()
	return l.Call(name, append([]uint64{l.p}, arguments...)...)
}
