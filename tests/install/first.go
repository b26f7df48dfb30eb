// A user's first program: locks on the servers of REDLOCK_NODES.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

func main() {
	client, err := redlock.New(strings.Split(os.Getenv("REDLOCK_NODES"), ","))
	if err != nil {
		panic(err)
	}
	defer client.Close()
	if err := client.Do(context.Background(), "go", func(context.Context) error { return nil }); err != nil {
		panic(err)
	}
	fmt.Println("locked with", redlock.Version())
}
