package redsync

import (
	"io"
	"net"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"
)

type slowWriter struct{ io.Writer }

func (w slowWriter) Write(data []byte) (int, error) {
	time.Sleep(150 * time.Millisecond)
	return w.Writer.Write(data)
}

// distantServer returns the URL of a proxy that delays the replies of the first server.
func distantServer(t *testing.T) string {
	first, _, _ := strings.Cut(os.Getenv("REDLOCK_NODES"), ",")
	address, err := url.Parse(first)
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", address.Host)
			if err != nil {
				client.Close()
				return
			}
			go func() { io.Copy(server, client); server.Close() }()
			go func() { io.Copy(slowWriter{client}, server); client.Close() }()
		}
	}()
	return "redis://" + listener.Addr().String()
}

func TestShortDelaysDoNotLimitTheWaitForADistantServer(t *testing.T) {
	rs := New(NewPool(distantServer(t)))
	defer rs.Close()
	mutex := rs.NewMutex(name(t), WithTries(2), WithRetryDelay(time.Millisecond))
	if err := mutex.Lock(); err != nil {
		t.Fatal(err)
	}
	if ok, err := mutex.Unlock(); !ok {
		t.Error(err)
	}
}
