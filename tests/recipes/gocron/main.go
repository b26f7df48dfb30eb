// The program around the recipe for gocron. The test adds that recipe, which defines newScheduler, as a second file.
package main

import (
	"fmt"
	"log"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

func writeReport() { fmt.Println("report") }

func main() {
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	scheduler, err := newScheduler(client)
	if err != nil {
		log.Fatal(err)
	}
	scheduler.Start()
	select {}
}
