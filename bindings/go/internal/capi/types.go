// Package capi wraps redlock.h: with cgo, or in the files wasm_*.go as a WebAssembly module. It is the only package of the module
// that contains C. No function here waits, except [Handle.WaitReady], [Handle.Close], [Gate.Run] and, for as long as it is told
// to, [Handle.Turn]. C never keeps a pointer to Go memory and never calls back.
package capi

import (
	"fmt"
	"strings"
	"time"
)

// Gate lets a goroutine wait, without a thread, until a handle has work.
type Gate interface {
	// Run calls step at once, and again whenever the gate is open and there is work, until step returns true or the gate is freed.
	Run(step func() (isOver bool))
	// Open reports success. Only step may call it.
	Open() bool
	// Shut saves wake-ups while another goroutine drives the handle. Only step may call it.
	Shut()
	Free()
}

// checkURLs refuses what would be another URL in C.
func checkURLs(urls []string) *Failure {
	for i, url := range urls {
		if strings.Contains(url, "\x00") {
			return &Failure{Status: Config, Message: fmt.Sprintf("%s: node %d: the URL contains a NUL byte", StatusText(Config), i+1)}
		}
	}
	return nil
}

// Node is the outcome on one node.
type Node struct {
	URL         string
	Outcome     int32
	Causes      int32 // only in a Failure
	Text, Token string
	Holder      string
	ElapsedMs   uint64
	RemainingMs int64
}

// Failure is a copy of a redlock_error_t.
type Failure struct {
	Status  int32
	Message string
	Nodes   []Node
}

// Inspection is a copy of a redlock_inspection_t.
type Inspection struct {
	Held        bool
	Token       string
	Holder      string
	RemainingMs int64
	AgeMs       int64
	LastRun     Run
	NodesHeld   int
	Holders     []Holder
	Nodes       []Node
}

// Run is the last run of a scheduled job.
type Run struct {
	State                           int32
	Holder                          string
	BeganMs, EndedMs, LastSuccessMs int64
}

// Holder is one of those who hold a lock.
type Holder struct {
	Token, Label string
	RemainingMs  int64
	AgeMs        int64
	Nodes        int
	Own          bool
}

// WaitReport is a copy of a redlock_wait_report_t.
type WaitReport struct {
	Tag               uint64
	Level, Reason     int32
	Message, Resource string
	OwnTokens         []string
	// IsOnlyAboutReplicas says that the nodes have confirmed the releases of a ReportLeftBehind, and only their replicas lack them.
	IsOnlyAboutReplicas bool
}

// ForcedUnlockBit must be set in the tag of a forced unlock, and in no other. Only such events are asked for Removed. glue.h has
// the same number.
const ForcedUnlockBit uint64 = 1 << 63

// Event is a copy of a redlock_event_t.
type Event struct {
	Tag          uint64
	Kind, Status int32
	Lease        Lease
	Token        string // the lease's
	Fence        uint64
	Failure      *Failure
	Inspection   *Inspection
	Removed      int // holders, by a forced unlock
}

// Request describes a lock.
type Request struct {
	Resource, Token                   string
	More                              []string // resources that are locked together with the first one
	Tag                               uint64
	TTLMs, MaxHoldMs, WaitMs, Retries int64
	MinHoldMs, Limit                  int64
	Fence, AutoExtend, Shared, Nested bool
	Watch, ReportRemaining, Send      bool
	// IsTokenNew says that Token was made for this call.
	IsTokenNew bool
	// IsOnce makes it a call for a scheduled job. A negative WaitMs then stands for the default wait.
	IsOnce    bool
	EveryMs   int64
	OnceFlags uint32
}

// Stats is a copy of a redlock_stats_t. The type of the same name in package redlock describes the fields.
type Stats struct {
	Attempts, Acquired, Contended, NoQuorum, Released, Extended, Lost uint64

	AcquireTime time.Duration
	Nodes       []NodeStats
}

// NodeStats are the counters of one node. Package redlock converts it to its own type, which has the same fields.
type NodeStats struct {
	URL             string
	Up              bool
	Note            string
	Requests        uint64
	Replies         uint64
	Timeouts        uint64
	Errors          uint64
	Reconnects      uint64
	Latency         time.Duration
	PendingReleases uint64
}

// Defaults is a copy of a redlock_defaults_t. If its variable sets nothing, MinReplicas is -1, and TTLMs is 0.
type Defaults struct {
	MinReplicas, TTLMs int64
	Warning            string
}
