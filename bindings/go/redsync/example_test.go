package redsync_test

import (
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/libredlock/libredlock/bindings/go/redsync"
)

func Example() {
	var pools []redsync.Pool
	for url := range strings.SplitSeq(os.Getenv("REDLOCK_NODES"), ",") {
		pools = append(pools, redsync.NewPool(url))
	}
	rs := redsync.New(pools...)
	defer rs.Close()

	mutex := rs.NewMutex("example/redsync")
	if err := mutex.Lock(); err != nil {
		log.Fatal(err)
	}
	fmt.Println("locked")
	fmt.Println(mutex.Unlock())
	// Output:
	// locked
	// true <nil>
}
