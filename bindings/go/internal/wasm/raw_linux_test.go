package wasm

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func borrowed(t *testing.T) (*port, net.Conn) {
	p, peer := connected(t)
	in := &Instance{ports: map[int32]*port{1: p}}
	in.BorrowSocket()
	t.Cleanup(in.ReturnSocket)
	return p, peer
}

// receiveAll returns what arrives until the stream ends.
func receiveAll(p *port) (all []byte, err error) {
	part := make([]byte, receiveBytes)
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); {
		p.readArrivedBytes()
		n, err := p.receive(part)
		if n == 0 && err != errAgain {
			return all, err
		}
		all = append(all, part[:n]...)
	}
	return all, os.ErrDeadlineExceeded
}

func TestABorrowedSocketFillsTheKernelAndReceivesToTheEnd(t *testing.T) {
	p, peer := borrowed(t)
	sent := fillKernel(t, p)

	go func() { io.CopyN(peer, peer, int64(len(sent))); peer.Close() }()
	if echo, err := receiveAll(p); err != nil || !bytes.Equal(echo, sent) {
		t.Error(len(echo), "of", len(sent), err)
	}
}

func TestABorrowedSocketReportsAReset(t *testing.T) {
	p, peer := borrowed(t)
	peer.(*net.TCPConn).SetLinger(0)
	peer.Close()

	if _, err := receiveAll(p); !errors.Is(err, syscall.ECONNRESET) {
		t.Error("receiving:", err)
	}
	if _, err := p.send([]byte("PING\r\n")); !errors.Is(err, syscall.EPIPE) {
		t.Error("sending:", err)
	}
}

// The reply must come from another process, because any ordinary system call of this one would wake the runtime's monitor thread.
func TestWorkThatFollowsALongWaitForAReplyIsPreempted(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	node, _, _ := strings.Cut(os.Getenv("REDLOCK_TEST_NODES"), ",")
	conn, err := net.Dial("tcp", strings.TrimPrefix(node, "redis://"))
	if err != nil {
		t.Fatal(err)
	}
	replied := make(chan struct{}, 1)
	w, err := newWire(conn, func() {
		select {
		case replied <- struct{}{}:
		default:
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	defer w.hangUp(true)
	if _, err := w.Write([]byte("BLPOP " + t.Name() + " 0.1\r\n")); err != nil {
		t.Fatal(err)
	}
	<-replied

	var hasOtherRun atomic.Bool
	go hasOtherRun.Store(true)
	for end := time.Now().Add(5 * time.Second); !hasOtherRun.Load(); {
		if time.Now().After(end) {
			t.Fatal("no other goroutine can run")
		}
	}
}

func TestTheLeaseClockIsTheBootTimeOfTheSystem(t *testing.T) {
	var before, after unix.Timespec
	unix.ClockGettime(unix.CLOCK_BOOTTIME, &before)
	now := boottimeNs()
	unix.ClockGettime(unix.CLOCK_BOOTTIME, &after)
	if now < before.Nano() || now > after.Nano() {
		t.Error(before.Nano(), now, after.Nano())
	}
}
