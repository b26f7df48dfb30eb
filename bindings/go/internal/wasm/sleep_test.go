package wasm

import "testing"

func TestAnIdleSecondConnectionDoesNotPreventALoan(t *testing.T) {
	idle, _ := connected(t)
	busy, _ := connected(t)
	in := &Instance{ports: map[int32]*port{1: idle, 2: busy}, lastSendingDescriptor: 2}

	in.BorrowSocket()
	defer in.ReturnSocket()

	if busy.wire.loanToPoller.Load() == nil || idle.wire.loanToPoller.Load() != nil {
		t.Error("only the connection that has sent last should be borrowed")
	}
}
