// The program around the recipe for gocron. The test adds that recipe, which defines newScheduler, as a second file.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

var isLong = flag.Bool("long", false, `let the job work until the file "finish" exists`)

func writeReport() {
	if !*isLong {
		fmt.Println("report")
		return
	}
	fmt.Println("job begins in", os.Getpid())
	for _, err := os.Stat("finish"); err != nil; _, err = os.Stat("finish") {
		time.Sleep(100 * time.Millisecond)
	}
	fmt.Println("job ends")
}

func main() {
	flag.Parse()
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	scheduler, err := newScheduler(client)
	if err != nil {
		log.Fatal(err)
	}
	stopping, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	scheduler.Start()
	<-stopping.Done()
	if err := scheduler.Shutdown(); err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	if err := client.Shutdown(ctx); err != nil {
		log.Print(err)
	}
}
