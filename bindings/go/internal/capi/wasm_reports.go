//go:build !(cgo && (linux || darwin) && !redlock_wasm)

package capi

import "sync/atomic"

// object is a read-only object of the library, with the index that its getters take, if any.
type object struct {
	library   *library
	arguments []uint64
}

func (l *library) object(p uint64) object {
	if p == 0 {
		return object{}
	}
	return object{l, []uint64{p}}
}

func (o object) isNull() bool               { return o.library == nil }
func (o object) at(i int64) object          { return object{o.library, []uint64{o.arguments[0], uint64(i)}} }
func (o object) number(getter string) int64 { return o.library.Signed(getter, o.arguments...) }
func (o object) text(getter string) string  { return o.library.Text(getter, o.arguments...) }
func (o object) bytes(getter string) string { return o.library.Bytes(getter, o.arguments...) }
func (o object) free(function string)       { o.library.Call(function, o.arguments...) }

func (l *library) takeEvent(p uint64) Event {
	defer l.Call("redlock_event_free", p)
	e := Event{Tag: l.Call("redlock_event_tag", p), Kind: int32(l.Call("redlock_event_kind", p)),
		Status: l.callForStatus("redlock_event_status", p)}
	if lease := l.Size("redlock_event_take_lease", p); lease != 0 {
		e.Lease, e.Token, e.Fence = Lease{l, lease}, l.Bytes("redlock_lease_token", lease), l.Call("redlock_lease_fence", lease)
		return e
	}

	e.Failure = takeFailure(l.object(l.Size("redlock_event_take_error", p)))
	e.Inspection = takeInspection(l.object(l.Size("redlock_event_take_inspection", p)))
	if e.Tag&ForcedUnlockBit != 0 {
		e.Removed = int(l.Size("redlock_event_removed_count", p))
	}
	return e
}

// Stats copies the counters.
func (h Handle) Stats() (Stats, int32, *Failure) {
	h.Enter()
	defer h.scheduleAndLeave()
	place := h.Reserve(4)
	if status, failure := h.callWithError("redlock_stats", h.handle, place); status != OK {
		return Stats{}, status, failure
	}
	return takeStats(h.object(h.Load(place))), h.statusUnlessEnded(OK), nil
}

// hasWarnedOfMemory is for the whole process. Each client has its own instance of the library, and each of those warns once.
var hasWarnedOfMemory atomic.Bool

// NextReport returns the next line for the log, or nil.
func (h Handle) NextReport() *WaitReport {
	h.Enter()
	defer h.scheduleAndLeave()
	for {
		report := takeWaitReport(h.object(h.Size("redlock_next_report", h.handle)))
		if report == nil || report.Reason != ReportInMemory || !hasWarnedOfMemory.Swap(true) {
			return report
		}
	}
}

// ExpectsReports reports whether NextReport may have something to say although no further lock is requested.
func (h Handle) ExpectsReports() bool {
	h.Enter()
	defer h.scheduleAndLeave()
	return h.Size("redlock_expects_reports", h.handle) != 0
}

// AdmitReport reports whether another warning on this topic may be logged. If not, a later summary counts it.
func (h Handle) AdmitReport(topic string) bool {
	h.Enter()
	defer h.scheduleAndLeave()
	text, _ := h.CopyIn(topic)
	return h.Size("redlock_admit_report", h.handle, text) != 0 || h.Err() != nil
}
