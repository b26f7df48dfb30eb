package wasm

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/x509"
	"io"
	"net"
	"testing"
	"time"
)

func connected(t *testing.T) (*port, net.Conn) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	p := beginConnect("127.0.0.1", listener.Addr().(*net.TCPAddr).AddrPort().Port(), func() {})
	if p.finishStep(<-p.pendingStep.done); p.stepErr != nil {
		t.Fatal(p.stepErr)
	}
	peer, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	peer.SetDeadline(time.Now().Add(30 * time.Second))
	t.Cleanup(func() { p.close(true); peer.Close() })
	return p, peer
}

func TestAFloodWaitsInTheKernelAndArrivesInOrder(t *testing.T) {
	p, peer := connected(t)
	flood := make([]byte, 16*inboxBytesMax)
	rand.Read(flood)
	go func() { peer.Write(flood); peer.Close() }()
	time.Sleep(100 * time.Millisecond)
	var all []byte
	for part := make([]byte, receiveBytes); ; {
		p.wire.mu.Lock()
		kept := p.wire.inbox.Len()
		p.wire.mu.Unlock()
		n, err := p.receive(part)
		if kept > inboxBytesMax+receiveBytes || err != nil && err != errAgain {
			t.Fatal(kept, err)
		}
		if all = append(all, part[:n]...); n == 0 && err == nil {
			break
		}
	}
	if !bytes.Equal(all, flood) {
		t.Error(len(all), "of", len(flood))
	}
}

// fillKernel sends random bytes until the port takes no more, and returns them.
func fillKernel(t *testing.T, p *port) []byte {
	t.Helper()
	var sent []byte
	for part := make([]byte, sendBytesMax); p.readyFlags()&writable != 0; {
		rand.Read(part)
		n, err := p.send(part)
		if sent = append(sent, part[:n]...); err != nil || len(sent) > 256<<20 {
			t.Fatal(len(sent), err)
		}
	}
	return sent
}

func TestWhatWasTakenForAFullKernelIsDeliveredAfterTheEnd(t *testing.T) {
	p, peer := connected(t)
	sent := fillKernel(t, p)
	p.close(false)
	if all, err := io.ReadAll(peer); err != nil || !bytes.Equal(all, sent) {
		t.Error(len(all), "of", len(sent), err)
	}
}

func TestAfterAPauseAConnectionGetsAMoment(t *testing.T) {
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); { // On a busy machine the moment can be too short.
		p := (&port{wake: func() {}}).beginStep(func(context.Context) stepResult { time.Sleep(pauseGrace / 10); return stepResult{} })
		p.pendingStep.begun = time.Now().Add(-time.Hour)
		if p.pollStep(time.Time{}) == errAgain && p.pollStep(time.Now().Add(-time.Minute)) == nil {
			return
		}
	}
	t.Error("it would time out")
}

func TestTheFirstCallAfterAPauseSeesWhatHasArrived(t *testing.T) {
	in, err := New()
	if err != nil {
		t.Fatal(err)
	}
	p, peer := connected(t)
	in.Enter()
	in.registerPort(p)
	in.BorrowSocket() // The watcher stands still, as in a paused process.
	in.Leave()
	t.Cleanup(func() { in.Enter(); in.Close(); in.Leave() })

	time.Sleep(pauseMin)
	peer.Close()
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(pauseMin) {
		in.Enter()
		isReadable := p.wire.isReadable()
		in.Leave()
		if isReadable {
			return
		}
	}
	t.Error("the end of the connection was not noticed")
}

func TestAServerThatAnotherHasNamedMayProveTheNameInTheURL(t *testing.T) {
	leaf := &x509.Certificate{DNSNames: []string{"cluster.example"}}
	if verifyName(leaf, []string{"192.0.2.1", "cluster.example"}, false) != nil || verifyName(leaf, []string{"192.0.2.1", ""}, true) == nil {
		t.Fail()
	}
}
