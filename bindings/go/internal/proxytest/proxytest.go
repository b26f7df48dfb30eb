// Package proxytest puts a faulty network between a test and its Redis server.
package proxytest

import (
	"net"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"
)

// Proxy forwards connections to the first server in REDLOCK_NODES.
type Proxy struct {
	URL string
	// A connection forwards in one direction only as long as that counter has not changed.
	requests, replies atomic.Int32
}

// Start starts a proxy, which accepts connections until the test ends.
func Start(t *testing.T) *Proxy {
	t.Helper()
	first, _, _ := strings.Cut(os.Getenv("REDLOCK_NODES"), ",")
	address, err := url.Parse(first)
	if err != nil || address.Host == "" {
		t.Fatal("REDLOCK_NODES names no servers:", err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	p := &Proxy{URL: "redis://" + listener.Addr().String()}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", address.Host)
			if err != nil {
				client.Close()
				continue
			}
			go forward(client, server, &p.requests)
			go forward(server, client, &p.replies)
		}
	}()
	return p
}

// DropRequests silently discards all further requests on the connections that are open now.
func (p *Proxy) DropRequests() { p.requests.Add(1) }

// DropReplies silently discards all further replies on the connections that are open now.
func (p *Proxy) DropReplies() { p.replies.Add(1) }

func forward(from, to net.Conn, drops *atomic.Int32) {
	defer to.Close()
	before, buffer := drops.Load(), make([]byte, 4096)
	for {
		n, err := from.Read(buffer)
		if err == nil && drops.Load() == before {
			_, err = to.Write(buffer[:n])
		}
		if err != nil {
			return
		}
	}
}
