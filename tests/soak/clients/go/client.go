// A client of the soak test that uses the Go package, with several goroutines. client.rs describes the environment
// variable, record.rs the records, and store.rs the two scripts of the store.
package main

// #include <time.h>
import "C"

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

const workers = 3

var (
	number, incarnation, seed, patienceMs uint64
	urls, port, logPath, calmPath         string
	read, write                           string
	log                                   *os.File
	client                                *redlock.Client
)

type worker struct {
	store  *bufio.ReadWriter
	random *rand.Rand
	lease  uint64 // the number of the latest lease
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func now() int64 {
	var t C.struct_timespec
	C.clock_gettime(C.CLOCK_BOOTTIME, &t)
	return int64(t.tv_sec)*1e9 + int64(t.tv_nsec)
}

func record(fields ...any) { must(fmt.Fprintln(log, fields...)) }

func recordCall(kind string, called int64, wait time.Duration, err error) {
	status := "Ok"
	if err != nil {
		status = strings.ReplaceAll(err.Error(), " ", "-")
	}
	for name, known := range map[string]error{"NotAcquired": redlock.ErrNotAcquired, "NoQuorum": redlock.ErrNoQuorum,
		"Lost": redlock.ErrLost, "Unknown": redlock.ErrUnknown} {
		if errors.Is(err, known) {
			status = name
		}
	}
	record("call", kind, called, now(), uint64(wait.Milliseconds())+patienceMs, status)
}

func validUntil(lease *redlock.Lease) int64 {
	asked := now()
	if left := lease.Remaining(); left > 0 {
		return asked + left.Nanoseconds()
	}
	return 0
}

// ask returns false if the store has seen a larger fencing token, and the numbers that the script returns.
func (w *worker) ask(command string, arguments ...any) (numbers [2]uint64, ok bool) {
	fmt.Fprintf(w.store, command+"\r\n", arguments...)
	must(0, w.store.Flush())
	switch first := must(w.store.ReadString('\n')); first {
	case "*2\r\n":
		for i := range numbers {
			must(w.store.ReadString('\n'))
			must(fmt.Sscan(must(w.store.ReadString('\n')), &numbers[i]))
		}
		return numbers, true
	case ":1\r\n", "$-1\r\n":
		return numbers, first == ":1\r\n"
	default:
		panic(first)
	}
}

// update reads the register, thinks for a while, and writes the next value if the lock is still held.
func (w *worker) update(lease *redlock.Lease, register string) {
	seen, ok := w.ask("EVALSHA %s 1 %s %d", read, register, lease.Fence())
	thinking := time.Duration(4e9 * math.Pow(w.random.Float64(), 16)) // usually a moment, sometimes seconds
	knownUntil, over := validUntil(lease), time.After(thinking)
	for isThinking := true; isThinking; {
		select {
		case <-lease.Done():
			return
		case <-over:
			isThinking = false
		case <-time.After(10 * time.Millisecond):
		}
		if later := validUntil(lease); later > knownUntil {
			knownUntil = later
			record("until", w.lease, later)
		}
	}
	if ok && lease.Remaining() > 5*time.Millisecond {
		record("write", w.lease, validUntil(lease))
		_, ok = w.ask("EVALSHA %s 2 %s %s:history %d %d %d %d", write, register, register, lease.Fence(), seen[0]+1, w.lease, seen[1])
		record("wrote", w.lease, now(), !ok)
	}
}

// work returns the error of the lock.
func (w *worker) work(resource int, ttl, wait time.Duration, more ...redlock.LockOption) error {
	called := now()
	options := append(more, redlock.WithTTL(ttl), redlock.WithWait(wait), redlock.WithFence())
	lease, err := client.Lock(context.Background(), fmt.Sprint("resource/", resource), options...)
	if err != nil {
		recordCall("lock", called, wait, err)
		return err
	}
	w.lease++
	record("lease", w.lease, resource, called, now(), validUntil(lease), lease.Fence())
	recordCall("lock", called, wait, nil)
	w.update(lease, fmt.Sprint("Fenced:", resource))
	called = now()
	record("over", w.lease, called)
	recordCall("unlock", called, 0, lease.Unlock())
	return nil
}

func newWorker(id uint64) *worker {
	conn := must(net.Dial("tcp", "127.0.0.1:"+port))
	return &worker{
		store:  bufio.NewReadWriter(bufio.NewReader(conn), bufio.NewWriter(conn)),
		random: rand.New(rand.NewPCG(seed, number<<32|incarnation<<8|id)),
		lease:  number<<56 | incarnation<<32 | id<<24,
	}
}

func isCalm() bool {
	_, err := os.Stat(calmPath)
	return err == nil
}

func main() {
	must(fmt.Sscan(os.Getenv("REDLOCK_SOAK_CLIENT"), &number, &incarnation, &seed, &urls, &port, &logPath, &calmPath,
		&read, &write, &patienceMs))
	log = must(os.OpenFile(logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644))
	// Anything on standard error fails the run, and warnings about the servers are expected. So there is no logger.
	prefix := os.Getenv("REDLOCK_SOAK_PREFIX")
	client = must(redlock.New(strings.Split(urls, ","), redlock.WithKeyPrefix(prefix), redlock.WithMaxTTL(3*time.Second),
		redlock.WithRestartGuard(redlock.GuardStrict), redlock.WithLogger(nil)))
	defer client.Close()
	record("ready")
	var group sync.WaitGroup
	for id := range uint64(workers) {
		group.Go(func() {
			w := newWorker(id)
			for !isCalm() {
				ttl := []time.Duration{300, 1000, 3000}[w.random.IntN(3)] * time.Millisecond
				wait := []time.Duration{0, 500, 2500}[w.random.IntN(3)] * time.Millisecond
				var more []redlock.LockOption
				if w.random.IntN(3) == 0 {
					more = append(more, redlock.WithAutoExtend())
				}
				_ = w.work(w.random.IntN(3), ttl, wait, more...)
				time.Sleep(time.Duration(w.random.IntN(20)) * time.Millisecond)
			}
		})
	}
	group.Wait()
	last := newWorker(workers)
	for resource := range 3 {
		if err := last.work(resource, time.Second, 20*time.Second); err == nil {
			record("calm", resource, "Ok")
		}
	}
	record("done")
}
