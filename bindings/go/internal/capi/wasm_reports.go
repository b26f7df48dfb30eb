//go:build !(cgo && (linux || darwin) && !redlock_wasm)

package capi

import "time"

func (l *library) takeEvent(p uint64) Event {
	defer l.Call("redlock_event_free", p)
	e := Event{Tag: l.Call("redlock_event_tag", p), Kind: int32(l.Call("redlock_event_kind", p)), Status: l.status("redlock_event_status", p)}
	if lease := l.Size("redlock_event_take_lease", p); lease != 0 {
		e.Lease, e.Token, e.Fence = Lease{l, lease}, l.Bytes("redlock_lease_token", lease), l.Call("redlock_lease_fence", lease)
		return e
	}
	e.Failure = l.takeFailure(l.Size("redlock_event_take_error", p))
	e.Inspection = l.takeInspection(l.Size("redlock_event_take_inspection", p))
	return e
}

func (l *library) takeFailure(p uint64) *Failure {
	if p == 0 {
		return nil
	}
	defer l.Call("redlock_error_free", p)
	f := &Failure{Status: l.status("redlock_error_code", p), Message: l.Text("redlock_error_message", p)}
	for i := range l.Size("redlock_error_node_count", p) {
		f.Nodes = append(f.Nodes, Node{
			URL:         l.Text("redlock_error_node_url", p, i),
			Outcome:     int32(l.Call("redlock_error_node_outcome", p, i)),
			Text:        l.Text("redlock_error_node_text", p, i),
			ElapsedMs:   l.Call("redlock_error_node_elapsed_ms", p, i),
			RemainingMs: int64(l.Call("redlock_error_node_remaining_ms", p, i)),
			Holder:      l.Text("redlock_error_node_holder", p, i),
		})
	}
	return f
}

func (l *library) takeInspection(p uint64) *Inspection {
	if p == 0 {
		return nil
	}
	defer l.Call("redlock_inspection_free", p)
	in := &Inspection{
		Held:        l.Size("redlock_inspection_is_held", p) == 1,
		Token:       l.Bytes("redlock_inspection_token", p),
		Holder:      l.Text("redlock_inspection_holder", p),
		RemainingMs: int64(l.Call("redlock_inspection_remaining_ms", p)),
		NodesHeld:   int(l.Size("redlock_inspection_node_count_held", p)),
	}
	for i := range l.Size("redlock_inspection_holder_count", p) {
		in.Holders = append(in.Holders, Holder{
			Token:       l.Bytes("redlock_inspection_holder_token", p, i),
			Label:       l.Text("redlock_inspection_holder_label", p, i),
			RemainingMs: int64(l.Call("redlock_inspection_holder_remaining_ms", p, i)),
			Nodes:       int(l.Size("redlock_inspection_holder_node_count", p, i)),
			Own:         l.Size("redlock_inspection_holder_is_own", p, i) == 1,
		})
	}
	for i := range l.Size("redlock_inspection_node_count", p) {
		in.Nodes = append(in.Nodes, Node{
			URL:         l.Text("redlock_inspection_node_url", p, i),
			Outcome:     int32(l.Call("redlock_inspection_node_outcome", p, i)),
			Text:        l.Text("redlock_inspection_node_text", p, i),
			Token:       l.Bytes("redlock_inspection_node_token", p, i),
			RemainingMs: int64(l.Call("redlock_inspection_node_remaining_ms", p, i)),
		})
	}
	return in
}

// Stats copies the counters.
func (h Handle) Stats() (Stats, int32, *Failure) {
	h.Enter()
	defer h.leave()
	place := h.Room(4)
	if status, failure := h.try("redlock_stats", h.handle, place); status != OK {
		return Stats{}, status, failure
	}
	p := h.Load(place)
	defer h.Call("redlock_stats_free", p)
	count := func(name string) uint64 { return h.Call("redlock_stats_"+name, p) }
	s := Stats{Attempts: count("attempts"), Acquired: count("acquired"), Contended: count("contended"), NoQuorum: count("no_quorum"),
		Released: count("released"), Extended: count("extended"), Lost: count("lost"), AcquireTime: time.Duration(count("acquire_ns_sum"))}
	for i := range h.Size("redlock_stats_node_count", p) {
		count := func(name string) uint64 { return h.Call("redlock_stats_node_"+name, p, i) }
		s.Nodes = append(s.Nodes, NodeStats{
			URL: h.Text("redlock_stats_node_url", p, i), Up: h.Size("redlock_stats_node_is_up", p, i) == 1,
			Note: h.Text("redlock_stats_node_note", p, i), Requests: count("requests"), Replies: count("replies"),
			Timeouts: count("timeouts"), Errors: count("errors"), Reconnects: count("reconnects"),
			Latency: time.Duration(count("latency_ns_sum")), PendingReleases: count("pending_releases"),
		})
	}
	return s, h.unlessEnded(OK), nil
}
