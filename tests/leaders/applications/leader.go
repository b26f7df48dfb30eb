package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

// The recipe goes here.

// runDueJobs ignores its context, so that the leader has to wait for it.
func runDueJobs(context.Context) error {
	fmt.Println("begins", os.Getpid())
	for exists("busy") {
		time.Sleep(50 * time.Millisecond)
	}
	fmt.Println("ends", os.Getpid())
	if exists("outage") {
		return errors.New("no database")
	}
	return nil
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

func main() {
	shutdown := make(chan os.Signal, 1)
	signal.Notify(shutdown, syscall.SIGTERM)
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	stop := startLeader(client)
	<-shutdown
	stop()
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	if err := client.Shutdown(ctx); err != nil {
		log.Print(err)
	}
}
