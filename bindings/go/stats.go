package redlock

import (
	"runtime"
	"time"

	"github.com/libredlock/libredlock/bindings/go/internal/bubble"
	"github.com/libredlock/libredlock/bindings/go/internal/capi"
)

// Stats is a snapshot of the counters of a client. They start at 0 and only grow.
type Stats struct {
	// Attempts counts rounds of requests for a lock, including retries.
	Attempts uint64
	// Acquired counts acquired locks.
	Acquired uint64
	// Contended counts attempts that failed because another client held the lock.
	Contended uint64
	// NoQuorum counts operations that failed because too few nodes answered.
	NoQuorum uint64
	// Released counts leases whose keys a quorum of nodes deleted on release.
	Released uint64
	// Extended counts successful extensions.
	Extended uint64
	// Lost counts leases that ended before they were released.
	Lost uint64
	// AcquireTime is the total time from call to acquired lock, over all acquired locks.
	AcquireTime time.Duration
	// Nodes contains the counters of the nodes in their order.
	Nodes []NodeStats
}

// NodeStats contains the counters of one node.
type NodeStats struct {
	// URL of the node, without user name and password.
	URL string
	// Up reports whether the node is connected and ready.
	Up bool
	// Note says in English why the node does not count toward the quorum or what is wrong with its configuration; "" if there
	// is no problem.
	Note string
	// Requests counts requests sent to the node.
	Requests uint64
	// Replies counts replies from the node.
	Replies uint64
	// Timeouts counts requests that the node did not answer within the node timeout.
	Timeouts uint64
	// Errors counts error replies.
	Errors uint64
	// Reconnects counts connections after the first.
	Reconnects uint64
	// Latency is the total time from request to reply, over all replies.
	Latency time.Duration
	// PendingReleases is the current number of releases that the node has not confirmed yet.
	PendingReleases uint64
}

// Stats copies the counters of the client. It contacts no node.
func (c *Client) Stats() (stats Stats, err error) {
	bubble.Outside(func() { stats, err = c.engine.stats() })
	runtime.KeepAlive(c)
	return stats, err
}

func (e *engine) stats() (Stats, error) {
	e.handleMu.RLock()
	defer e.handleMu.RUnlock()
	if e.isHandleFreed {
		return Stats{}, newError("stats", "", capi.Closed, nil)
	}
	return e.service.stats()
}

func newStats(read capi.Stats) Stats {
	stats := Stats{Attempts: read.Attempts, Acquired: read.Acquired, Contended: read.Contended, NoQuorum: read.NoQuorum,
		Released: read.Released, Extended: read.Extended, Lost: read.Lost, AcquireTime: read.AcquireTime}
	for _, node := range read.Nodes {
		stats.Nodes = append(stats.Nodes, NodeStats(node))
	}
	return stats
}
