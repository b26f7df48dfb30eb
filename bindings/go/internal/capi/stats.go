//go:build cgo && (linux || darwin) && !redlock_wasm

package capi

/*
#include "glue.h"
*/
import "C"

import "time"

// Stats copies the counters.
func (h Handle) Stats() (Stats, int32, *Failure) {
	var p *C.redlock_stats_t
	var failure *C.redlock_error_t
	if status := C.redlock_stats(h.p, &p, &failure); status != OK {
		return Stats{}, int32(status), take(failure)
	}
	defer C.redlock_stats_free(p)
	s := Stats{
		Attempts: uint64(C.redlock_stats_attempts(p)), Acquired: uint64(C.redlock_stats_acquired(p)),
		Contended: uint64(C.redlock_stats_contended(p)), NoQuorum: uint64(C.redlock_stats_no_quorum(p)),
		Released: uint64(C.redlock_stats_released(p)), Extended: uint64(C.redlock_stats_extended(p)),
		Lost: uint64(C.redlock_stats_lost(p)), AcquireTime: time.Duration(C.redlock_stats_acquire_ns_sum(p)),
	}
	count := C.redlock_stats_node_count(p)
	for i := C.size_t(0); i < count; i++ {
		s.Nodes = append(s.Nodes, NodeStats{
			URL: C.GoString(C.redlock_stats_node_url(p, i)), Up: C.redlock_stats_node_is_up(p, i) == 1,
			Note: C.GoString(C.redlock_stats_node_note(p, i)), Requests: uint64(C.redlock_stats_node_requests(p, i)),
			Replies: uint64(C.redlock_stats_node_replies(p, i)), Timeouts: uint64(C.redlock_stats_node_timeouts(p, i)),
			Errors: uint64(C.redlock_stats_node_errors(p, i)), Reconnects: uint64(C.redlock_stats_node_reconnects(p, i)),
			Latency:         time.Duration(C.redlock_stats_node_latency_ns_sum(p, i)),
			PendingReleases: uint64(C.redlock_stats_node_pending_releases(p, i)),
		})
	}
	return s, OK, nil
}
