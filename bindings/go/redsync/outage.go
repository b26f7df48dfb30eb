package redsync

import (
	"errors"
	"net"
	"strings"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

// networkError is the [net.Error] of a node that is unreachable or hangs. Circuit breakers recognise an outage by that interface.
type networkError struct {
	text      string
	isTimeout bool
}

func (e *networkError) Error() string   { return e.text }
func (e *networkError) Timeout() bool   { return e.isTimeout }
func (e *networkError) Temporary() bool { return e.isTimeout }

// wasWaitingForHolder reports whether a context has ended a wait although a quorum of nodes works. A waiter behind another one
// in this process has asked no node, so the state of the connections counts too.
func wasWaitingForHolder(client *redlock.Client, err error) bool {
	var detail *redlock.Error
	if !errors.Is(err, redlock.ErrCanceled) || !errors.As(err, &detail) {
		return false
	}
	stats, _ := client.Stats() // A closed client has no nodes.
	working := 0
	for i, node := range stats.Nodes {
		if node.Up && (i >= len(detail.Nodes) || !isDown(detail.Nodes[i])) {
			working++
		}
	}
	return working > len(stats.Nodes)/2
}

// isBusy reports whether a call has failed because the lock is not ours, even if some nodes have failed too.
func isBusy(err error) bool {
	return errors.As(err, new(busyError)) || errors.Is(err, redlock.ErrNotAcquired) || errors.Is(err, redlock.ErrLost)
}

func isDown(node redlock.NodeError) bool {
	return node.Outcome == redlock.OutcomeTimeout || node.Outcome == redlock.OutcomeUnreachable
}

// causeOf returns the error of a node that has failed. Beside a busy lock, a minority of failed nodes is no outage.
func causeOf(node redlock.NodeError, isBusy bool) error {
	if isBusy || !isDown(node) {
		return errors.New(node.Text)
	}
	// Only its text tells a connection that has timed out, in the library or in the kernel, from one that was refused.
	isSlow := strings.Contains(node.Text, "(see connect_timeout)") || strings.Contains(node.Text, "timed out")
	return &networkError{node.Text, node.Outcome == redlock.OutcomeTimeout || isSlow}
}

// busyError matches all that its cause matches, except for [net.Error]. A wait for a busy lock can end with
// [context.DeadlineExceeded], which implements that interface.
type busyError struct{ cause error }

func (e busyError) Error() string        { return e.cause.Error() }
func (e busyError) Is(target error) bool { return errors.Is(e.cause, target) }

func (e busyError) As(target any) bool {
	_, isNetwork := target.(*net.Error)
	return !isNetwork && errors.As(e.cause, target)
}
