// Failover is the first program of the manual, as tests/conformance/failover expects it.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

func main() {
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	err = client.Do(context.Background(), "orders/42", func(context.Context) error {
		fmt.Println("locked")
		_, err := bufio.NewReader(os.Stdin).ReadString('\n')
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
}
