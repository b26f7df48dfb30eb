package redlock_test

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

// server is a Redis server of one test, on a unix socket.
type server struct {
	socket  string
	process *exec.Cmd
}

func newServer(t *testing.T, arguments ...string) *server {
	t.Helper()
	// The paths of t.TempDir are too long for a socket.
	folder, err := os.MkdirTemp("", "redlock")
	is(t, err, nil)
	t.Cleanup(func() { os.RemoveAll(folder) })
	s := &server{socket: filepath.Join(folder, "socket")}
	s.start(t, arguments...)
	t.Cleanup(s.kill)
	return s
}

func (s *server) start(t *testing.T, arguments ...string) {
	t.Helper()
	arguments = append([]string{"--port", "0", "--unixsocket", s.socket, "--save", "", "--dir", filepath.Dir(s.socket)}, arguments...)
	s.process = exec.Command(cmp.Or(os.Getenv("REDIS_SERVER"), "redis-server"), arguments...)
	// From Redis 7.2 on, a server does not start with a locale that is not installed.
	s.process.Env = append(os.Environ(), "LC_ALL=C")
	is(t, s.process.Start(), nil)
	eventually(t, "the server listens", func() bool {
		conn, err := net.Dial("unix", s.socket)
		return err == nil && conn.Close() == nil
	})
}

func (s *server) kill() {
	s.process.Process.Kill()
	s.process.Wait()
}

func (s *server) url() string { return "unix://" + s.socket }

// stoppable returns a client for three servers of its own, and a function that sends a signal to two of them.
func stoppable(t *testing.T, options ...redlock.Option) (*redlock.Client, func(syscall.Signal)) {
	a, b := newServer(t), newServer(t)
	return clientOf(t, []string{a.url(), b.url(), newServer(t).url()}, options...), func(signal syscall.Signal) {
		is(t, a.process.Process.Signal(signal), nil)
		is(t, b.process.Process.Signal(signal), nil)
	}
}

func TestALeaseOutlivesOneKilledServerOfThreeButNotTwo(t *testing.T) {
	t.Parallel()
	a, b := newServer(t), newServer(t)
	c := clientOf(t, []string{a.url(), b.url(), nodes()[0]}, redlock.WithLogger(nil))
	const ttl = 3 * time.Second
	lease := lock(t, c, t.Name(), redlock.WithTTL(ttl), redlock.WithAutoExtend())
	a.kill()
	awaitExtensions(t, c, 2) // The first may have begun earlier.
	is(t, lease.Err(), nil)
	b.kill()
	time.Sleep(ttl)
	if left := lease.Remaining(); left != 0 {
		t.Error(left)
	}
	eventually(t, "the context ends", func() bool { return context.Cause(lease.Context()) == redlock.ErrLost })
	_, err := c.TryLock(context.Background(), t.Name()+" too")
	is(t, err, redlock.ErrNoQuorum)
	if want := "connection refused (" + a.socket + ")"; !strings.Contains(err.Error(), want) {
		t.Error(err)
	}
	a.start(t)
	is(t, lock(t, c, t.Name()+" too", redlock.WithWait(30*time.Second)).Unlock(), nil)
}

// A caller that is alone drives the library, and without cgo it also takes over the socket of a single server.
func TestNothingIsMissedWhileAndAfterACallerIsAlone(t *testing.T) {
	t.Parallel()
	s, ctx := newServer(t), context.Background()
	c, other := clientOf(t, []string{s.url()}, redlock.WithLogger(nil)), clientOf(t, []string{s.url()})
	work := func(name string) {
		for range 30 {
			if err := c.Do(ctx, name, func(context.Context) error { return nil }); err != nil {
				t.Error(err)
			}
		}
	}
	for round := range 5 {
		name := fmt.Sprint("round ", round)
		work("alone")
		lease := lock(t, c, name+" lost", redlock.WithTTL(time.Hour))
		is(t, other.UnlockToken(ctx, name+" lost", lease.Token()), nil)
		eventually(t, "the loss is noticed between calls", func() bool { return lease.Err() != nil })
		is(t, lease.Unlock(), redlock.ErrLost)

		lease = lock(t, other, name, redlock.WithTTL(time.Hour))
		work("alone")
		short, cancel := context.WithTimeout(ctx, 30*time.Millisecond)
		_, err := c.Lock(short, name)
		cancel()
		is(t, err, context.DeadlineExceeded)
		is(t, lease.Unlock(), nil)

		work("alone")
		var crowd sync.WaitGroup
		for i := range 3 {
			crowd.Go(func() { work(fmt.Sprint(name, i)) })
		}
		crowd.Wait()

		work("alone")
		commandTo(t, s.url(), "CLIENT KILL TYPE normal")
		is(t, lock(t, c, name+" again", redlock.WithWait(30*time.Second)).Unlock(), nil)
		is(t, lock(t, other, name+" other", redlock.WithWait(30*time.Second)).Unlock(), nil)
	}
	work("alone")
	lease := lock(t, c, t.Name(), redlock.WithTTL(time.Hour))
	is(t, c.Shutdown(ctx), nil)
	is(t, lease.Unlock(), redlock.ErrClosed)
	isFree(t, other)
}

func TestAPasswordFileIsReadAgain(t *testing.T) {
	s, file := newServer(t, "--requirepass", "first"), filepath.Join(t.TempDir(), "password")
	_, err := connect(t, []string{s.url()}, redlock.WithPasswordFile(file))
	isRefusal(t, err, "password_file is not the path of a file")
	is(t, os.WriteFile(file, []byte("wrong\n"), 0o600), nil)
	_, err = connect(t, []string{s.url()}, redlock.WithPasswordFile(file))
	isRefusal(t, err, "WRONGPASS")
	is(t, os.WriteFile(file, []byte("first\n"), 0o600), nil)
	c, err := connect(t, []string{s.url()}, redlock.WithPasswordFile(file))
	is(t, err, nil)
	s.kill()
	is(t, os.WriteFile(file, []byte("second\n"), 0o600), nil)
	s.start(t, "--requirepass", "second")
	is(t, lock(t, c, t.Name(), redlock.WithWait(30*time.Second)).Unlock(), nil)
}

func isRefusal(t *testing.T, err error, text string) {
	t.Helper()
	if is(t, err, redlock.ErrConfig); !strings.Contains(err.Error(), text) {
		t.Errorf("%q is not in: %v", text, err)
	}
}

// The pauses are longer than the node timeout, and the servers answer during them.
func TestAPausedProgramBlamesNoNode(t *testing.T) {
	const timeout = 2 * time.Second
	if urls := os.Getenv("PAUSED_WITH"); urls != "" {
		lockUntilInputEnds(t, strings.Split(urls, ","), timeout)
		return
	}
	t.Parallel()
	ca := issue(t, nil)
	secure := "rediss://" + tlsServer(t, issue(t, ca), ca)
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), "PAUSED_WITH="+nodes()[0]+","+secure)
	input, _ := child.StdinPipe()
	output, _ := child.StdoutPipe()
	is(t, child.Start(), nil)
	lines := bufio.NewReader(output)
	first, _ := lines.ReadString('\n')
	for range 3 {
		time.Sleep(40 * time.Millisecond)
		child.Process.Signal(syscall.SIGSTOP)
		time.Sleep(timeout + timeout/20)
		child.Process.Signal(syscall.SIGCONT)
	}
	input.Close()
	rest, _ := io.ReadAll(lines)
	if err := child.Wait(); err != nil {
		t.Errorf("%v: %s%s", err, first, rest)
	}
}

func lockUntilInputEnds(t *testing.T, urls []string, timeout time.Duration) {
	var isOver atomic.Bool
	var all sync.WaitGroup
	// Each pause meets every client at another step. A caller without cgo reads a single socket itself.
	var clients [24]*redlock.Client
	for i := range clients {
		clients[i] = clientOf(t, [][]string{urls, urls[:1], urls[1:]}[i%3], redlock.WithNodeTimeout(timeout), redlock.WithTLSInsecure())
	}
	for i, c := range clients {
		all.Go(func() {
			var err error
			for isLast := false; err == nil && !isLast; isLast = isOver.Load() {
				err = c.Do(context.Background(), fmt.Sprint(t.Name(), i), func(context.Context) error { return nil }, redlock.WithWait(0))
			}
			stats, _ := c.Stats()
			if err != nil || stats.Acquired == 0 || slices.ContainsFunc(stats.Nodes, func(node redlock.NodeStats) bool { return node.Timeouts > 0 }) {
				t.Error(err, stats)
			}
		})
	}
	fmt.Println("locking")
	io.ReadAll(os.Stdin)
	isOver.Store(true)
	all.Wait()
}

func TestALeaseExtendsItselfInABusyProgram(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	c := client(t)
	lease := lock(t, c, t.Name(), redlock.WithTTL(3*time.Second), redlock.WithAutoExtend())
	var isOver atomic.Bool
	defer isOver.Store(true)
	for range 4 {
		go func() {
			for !isOver.Load() {
			}
		}()
	}
	// Without calls of the client, which might drive it. The lease has ended unless it is extended meanwhile.
	time.Sleep(lease.Remaining())
	isOver.Store(true)
	is(t, lease.Unlock(), nil)
}

// The kernel takes only a part of such a request at once.
func TestTheLongestNameIsLockedAndALongerOneIsNotCut(t *testing.T) {
	ca := issue(t, nil)
	urls := []string{newServer(t).url(), "rediss://" + tlsServer(t, issue(t, ca), ca)}
	c, err := connect(t, urls, redlock.WithTLSCAFile(ca.file), redlock.WithNodeTimeout(20*time.Second))
	is(t, err, nil)
	is(t, lock(t, c, strings.Repeat("n", 4<<20), redlock.WithTTL(time.Minute), redlock.WithWait(0)).Unlock(), nil)
	_, err = c.TryLock(context.Background(), strings.Repeat("n", 17<<20))
	is(t, err, redlock.ErrInvalid)
}

func TestAWaitForConnectionsEndsWithItsContextOrTheClient(t *testing.T) {
	c, err := redlock.New([]string{"unix://" + filepath.Dir(newServer(t).socket) + "/none"})
	is(t, err, nil)
	endsWithDeadline(t, "the error names the node", "; cancelled: node 1: no such file", c.WaitReady)
	if stats, _ := c.Stats(); stats.NoQuorum != 0 {
		t.Error(stats)
	}
	time.AfterFunc(20*time.Millisecond, func() { c.Close() })
	is(t, c.WaitReady(context.Background()), redlock.ErrClosed)
}
