package redsync

import (
	"errors"

	redlock "github.com/libredlock/libredlock/bindings/go"
	"github.com/libredlock/libredlock/bindings/go/internal/capi"
	"github.com/libredlock/libredlock/bindings/go/internal/settings"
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

// nodeError returns the error of a node that has failed. Beside a busy lock, a minority of failed nodes is no outage.
func nodeError(failed *redlock.Error, index int, isBusy bool) error {
	node := failed.Nodes[index]
	if isBusy || !isDown(node) {
		return errors.New(node.Text)
	}
	return &networkError{node.Text, node.Outcome == redlock.OutcomeTimeout || hasCause(failed, index, capi.CauseConnectionTimeout)}
}

// hasCause reports whether a node has failed for one of these capi.Cause flags.
func hasCause(failed *redlock.Error, index int, causes int32) bool {
	return settings.NodeCauses(failed, index)&causes != 0
}
