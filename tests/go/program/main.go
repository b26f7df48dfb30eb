// A program as users write it, for every backend and system. It prints the backend, and what its start has cost.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"regexp"
	"runtime/debug"
	"strings"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

func main() {
	before, begun := resident(), time.Now()
	client := must(redlock.New(strings.Split(os.Getenv("REDLOCK_NODES"), ","), redlock.WithNodeTimeout(2*time.Second)))
	took := time.Since(begun)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := client.Do(ctx, "program", func(context.Context) error { return nil }); err != nil {
		log.Fatal(err)
	}
	if len(os.Args) > 1 && os.Args[1] == "clock" {
		withWrongClock(ctx, client)
	}
	if len(os.Args) > 1 && os.Args[1] == "stay" {
		must(io.Copy(io.Discard, os.Stdin))
		time.Sleep(time.Second)
		if err := must(client.Lock(context.Background(), "program")).Unlock(); err != nil {
			log.Fatal(err)
		}
	}
	fmt.Printf("%s: New took %d ms; memory before %s, after %s\n", client.Backend(), took.Milliseconds(), before, resident())
}

// withWrongClock steps the wall clock as the library sees it. That of the machine stays as it is.
func withWrongClock(ctx context.Context, client *redlock.Client) {
	lease := must(client.Lock(ctx, "clock", redlock.WithTTL(62*time.Second)))
	left := lease.Remaining()
	stepClock(-3600)
	if now := lease.Remaining(); now > left || now < left-10*time.Second {
		log.Fatal("a step back has changed the lease from ", left, " to ", now)
	}
	stepClock(30)
	if now := lease.Remaining(); now > left-29*time.Second {
		log.Fatal("a step forward does not count: ", now)
	}
	if err := lease.Unlock(); err != nil {
		log.Fatal(err)
	}
	lease = must(client.Lock(ctx, "clock", redlock.WithTTL(time.Second), redlock.WithoutWatch()))
	stepClock(-3600)
	select {
	case <-lease.Done():
	case <-time.After(5 * time.Second):
		log.Fatal("the lease outlives its TTL: ", lease.Remaining())
	}
}

func resident() string {
	debug.FreeOSMemory()
	status, _ := os.ReadFile("/proc/self/status")
	if found := regexp.MustCompile(`VmHWM:\s*(.*)\nVmRSS:\s*(.*)`).FindSubmatch(status); found != nil {
		return fmt.Sprintf("%s (peak %s)", found[2], found[1])
	}
	return "unknown"
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
