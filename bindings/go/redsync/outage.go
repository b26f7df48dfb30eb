package redsync

import (
	"errors"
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

// isBusy reports whether a call has failed because the lock is not ours, even if some nodes have failed too.
func isBusy(err error) bool {
	return errors.Is(err, redlock.ErrNotAcquired) || errors.Is(err, redlock.ErrLost)
}

func isDown(node redlock.NodeError) bool {
	return node.Outcome == redlock.OutcomeTimeout || node.Outcome == redlock.OutcomeUnreachable
}

// causeOf returns the error of a node that has failed. Beside a busy lock, a minority of failed nodes is no outage.
func causeOf(node redlock.NodeError, isBusy bool) error {
	if isBusy || !isDown(node) {
		return errors.New(node.Text)
	}
	return &networkError{node.Text, hasTimedOut(node)}
}

func hasTimedOut(node redlock.NodeError) bool {
	// Only its text tells a connection that has timed out, in the library or in the kernel, from one that was refused.
	isSlow := strings.Contains(node.Text, "(see connect_timeout)") || strings.Contains(node.Text, "timed out")
	return node.Outcome == redlock.OutcomeTimeout || isSlow
}
