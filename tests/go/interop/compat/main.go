// Compat makes the calls of tests/compat/situations.toml with redsync. tests/compat/run also builds it with the imports of the layer.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"log"
	"os"
	"runtime/debug"
	"strings"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

type wrapper struct{ redis.UniversalClient }

type application struct {
	client redis.UniversalClient
	name   string
	mutex  *redsync.Mutex
}

func connect() *application {
	options, err := redis.ParseURL(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	if os.Args[4] == "cluster" {
		return &application{client: redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{options.Addr}}), name: "job"}
	}
	return &application{client: redis.NewClient(options), name: "job"}
}

func (a *application) call(line string) (bool, error) {
	name, number, retries, delayMs := "", 60_000, 0, 200
	_, _ = fmt.Sscan(line, &name, &number, &retries, &delayMs) // The numbers are optional.
	switch name {
	case "names":
		a.name = strings.Fields(line)[1]
		return true, nil
	case "lock":
		a.mutex = redsync.New(goredis.NewPool(a.client)).NewMutex(a.name, redsync.WithExpiry(time.Duration(number)*time.Millisecond),
			redsync.WithTries(retries+1), redsync.WithRetryDelay(time.Duration(delayMs)*time.Millisecond))
		return true, a.mutex.Lock()
	case "check":
		return a.mutex.Valid()
	case "extend":
		return a.mutex.Extend()
	case "release":
		return a.mutex.Unlock()
	case "defaults":
		// By default, go-redis dials for only 0.4 seconds, which a restart on a busy machine would exceed.
		options, _ := redis.ParseURL(os.Args[3])
		options.DialerRetries = 30
		a.client = redis.NewClient(options)
		return true, nil
	case "wrap":
		a.client = &wrapper{a.client}
		return true, nil
	case "jobs":
		return true, jobs(number)
	}
	panic("unknown call: " + line)
}

func jobs(count int) (err error) {
	// With a large heap, collections are far apart.
	debug.SetGCPercent(-1)
	for range count {
		job := connect()
		_, notLocked := job.call("lock")
		_, notReleased := job.call("release")
		err = errors.Join(err, notLocked, notReleased, job.client.Close())
	}
	return err
}

// namesOf lists the errors of redsync that err matches.
func namesOf(err error) string {
	var names []string
	add := func(name string, matches bool) {
		if matches {
			names = append(names, name)
		}
	}
	add("ErrTaken", errors.As(err, new(*redsync.ErrTaken)))
	add("RedisError", errors.As(err, new(*redsync.RedisError)))
	add("ErrFailed", errors.Is(err, redsync.ErrFailed))
	add("ErrExtendFailed", errors.Is(err, redsync.ErrExtendFailed))
	add("ErrLockAlreadyExpired", errors.Is(err, redsync.ErrLockAlreadyExpired))
	add("error", len(names) == 0)
	return strings.Join(names, "+")
}

func main() {
	a := connect()
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch ok, err := a.call(lines.Text()); {
		case err != nil:
			log.Print(err)
			fmt.Println(namesOf(err))
		case ok:
			fmt.Println("ok")
		default:
			fmt.Println("false")
		}
	}
}
