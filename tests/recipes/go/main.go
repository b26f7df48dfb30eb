// The program around the recipes for Go's schedulers. The test adds a second file, which defines newScheduler and shutDown.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

// writeReport works until the file "finish" exists or its context ends.
func writeReport(ctx context.Context) error {
	fmt.Println("job begins in", os.Getpid())
	for _, err := os.Stat("finish"); err != nil; _, err = os.Stat("finish") {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
	fmt.Println("job ends")
	return nil
}

func main() {
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	scheduler, err := newScheduler(client)
	if err != nil {
		log.Fatal(err)
	}
	stopping, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	scheduler.Start()
	<-stopping.Done()
	stop()
	if err := shutDown(scheduler); err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	if err := client.Shutdown(ctx); err != nil {
		log.Print(err)
	}
}
