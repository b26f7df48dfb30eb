// The Go contestants of benches/languages, which describes the protocol: bench-go CONTESTANT
//
// For benches/go/busy: bench-go busy CONTESTANT GOROUTINES
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

// holdFunc waits for the lock with this name, runs the work, and releases the lock.
type holdFunc func(name string, work func())

func main() {
	log.SetFlags(0)
	if len(os.Args) == 4 && os.Args[1] == "busy" {
		runBusy(os.Args[2], os.Args[3])
		return
	}

	open := map[string]func() (string, holdFunc){
		"do":                 func() (string, holdFunc) { return openRedlock() },
		"do-with-tag":        func() (string, holdFunc) { return openRedlock(redlock.WithKeyPrefix("{locks}:")) },
		"do-on-8-clients":    openEightClients,
		"redsync":            openRedsync,
		"redsync-on-cluster": openRedsyncOnCluster,
		"redislock":          openRedislock,
		"rueidislock":        openRueidislock,
		"set-and-wait":       openSetAndWait,
	}[os.Args[len(os.Args)-1]]
	if open == nil {
		log.Fatal("usage: bench-go do|do-with-tag|do-on-8-clients|redsync|redsync-on-cluster|redislock|rueidislock|set-and-wait")
	}
	description, hold := open()
	fmt.Println(description)
	for requests := bufio.NewScanner(os.Stdin); requests.Scan(); {
		var kind, name string
		var number, seconds float64
		_, err := fmt.Sscan(requests.Text(), &kind, &name, &number, &seconds)
		check(err)
		switch kind {
		case "free":
			fmt.Println(free(hold, name, int(number), duration(seconds)))
		case "jobs":
			fmt.Println(jobs(hold, name, int(number), duration(seconds)).Seconds())
		default:
			fmt.Println(contended(hold, name, duration(number), duration(seconds))...)
		}
	}
}

func free(hold holdFunc, prefix string, callers int, length time.Duration) (locks int64, seconds float64) {
	var all sync.WaitGroup
	var total atomic.Int64
	begun := time.Now()
	for caller := range callers {
		all.Go(func() {
			name := fmt.Sprint(prefix, "/", caller)
			var locks int64
			for ; locks == 0 || time.Since(begun) < length; locks++ {
				hold(name, runtime.Gosched)
			}
			total.Add(locks)
		})
	}
	all.Wait()
	return total.Load(), time.Since(begun).Seconds()
}

func contended(hold holdFunc, name string, pause, length time.Duration) (times []any) {
	for begun := time.Now(); times == nil || time.Since(begun) < length; time.Sleep(pause) {
		times = append(times, time.Since(begun).Seconds())
		hold(name, func() {
			times = append(times, time.Since(begun).Seconds())
			time.Sleep(pause)
		})
	}
	return times
}

func openRedlock(options ...redlock.Option) (string, holdFunc) {
	// Without cgo and with an empty cache, the first rounds would measure the interpreter.
	if err := redlock.Precompile(); err != nil {
		log.Print(err)
	}
	client, err := redlock.New(nil, options...)
	check(err)
	return "libredlock", func(name string, work func()) {
		check(client.Do(context.Background(), name, func(context.Context) error {
			work()
			return nil
		}))
	}
}

func versionOf(module string) string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, dependency := range info.Deps {
			if dependency.Path == module {
				return strings.TrimPrefix(dependency.Version, "v")
			}
		}
	}
	return "(unknown version)"
}

func duration(seconds float64) time.Duration { return time.Duration(seconds * float64(time.Second)) }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
