package redlock_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/libredlock/libredlock/bindings/go"
)

// Only one process at a time writes the report.
func ExampleClient_Do() {
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	err = client.Do(context.Background(), "example/report", func(ctx context.Context) error {
		// ctx ends if the lock is lost.
		fmt.Println("writing the report")
		return ctx.Err()
	})
	fmt.Println(err)
	// Output:
	// writing the report
	// <nil>
}

// One of all the programs that run this schedules jobs. When it ends or crashes, another one takes over.
func ExampleClient_Lead() {
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	err = client.Lead(context.Background(), "example/scheduler", func(ctx context.Context) error {
		for minute := range 2 {
			fmt.Println("minute", minute, "scheduled")
			select {
			case <-time.After(100 * time.Millisecond):
			case <-ctx.Done(): // Another program may lead soon.
				return ctx.Err()
			}
		}
		return nil
	})
	fmt.Println(err)
	// Output:
	// minute 0 scheduled
	// minute 1 scheduled
	// <nil>
}

// A customer does not wait longer than a second for an order that is being changed.
func ExampleClient_Lock() {
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx := context.Background()

	lease, err := client.Lock(ctx, "example/order", redlock.WithTTL(10*time.Second))
	if err != nil {
		log.Fatal(err)
	}

	_, err = client.Lock(ctx, "example/order", redlock.WithWait(time.Second))
	if errors.Is(err, redlock.ErrNotAcquired) {
		fmt.Println("somebody else changes the order")
	}

	fmt.Println(lease.Unlock())
	// Output:
	// somebody else changes the order
	// <nil>
}

// Long work extends its lock, stops when the lock is lost, and sends a fencing token with every write. Work that
// reads must store the token first: see [redlock.Lease.Fence].
func ExampleLease_Context() {
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	lease, err := client.Lock(context.Background(), "example/export", redlock.WithFence())
	if err != nil {
		log.Fatal(err)
	}
	defer lease.Unlock()

	write := func(ctx context.Context, batch int, fence uint64) error {
		if fence == 0 {
			return errors.New("no fencing token")
		}
		return context.Cause(ctx) // redlock.ErrLost after a loss
	}
	for batch := range 3 {
		if err := write(lease.Context(), batch, lease.Fence()); err != nil {
			log.Fatal(err)
		}
		fmt.Println("batch", batch)
	}
	// Output:
	// batch 0
	// batch 1
	// batch 2
}

// A transfer needs both accounts. Whoever wants them in the other order cannot block it.
func ExampleClient_LockAll() {
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	lease, err := client.LockAll(context.Background(), []string{"example/stock/7", "example/stock/9"})
	if err != nil {
		log.Fatal(err)
	}
	defer lease.Unlock()
	fmt.Println("moved from 7 to 9")
	// Output: moved from 7 to 9
}

// Any number of readers search the index, but not while it is rebuilt. Do not take a read lock inside another one
// on the same name, because that deadlocks once a writer waits.
func ExampleWithShared() {
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx := context.Background()

	err = client.Do(ctx, "example/index", func(context.Context) error {
		fmt.Println("searching")
		return nil
	}, redlock.WithShared())
	if err != nil {
		log.Fatal(err)
	}

	err = client.Do(ctx, "example/index", func(context.Context) error {
		fmt.Println("rebuilding alone")
		return nil
	})
	fmt.Println(err)
	// Output:
	// searching
	// rebuilding alone
	// <nil>
}

// At most three programs at once call an API.
func ExampleWithLimit() {
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	err = client.Do(context.Background(), "example/api", func(context.Context) error {
		fmt.Println("one of three")
		return nil
	}, redlock.WithLimit(3))
	fmt.Println(err)
	// Output:
	// one of three
	// <nil>
}

// Several machines start the same job each hour. The first one runs it, and the others stand by until it has ended.
func ExampleClient_Once() {
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	for range 2 {
		ran, err := client.Once(context.Background(), "example/hourly", time.Hour, func(context.Context) error {
			fmt.Println("running the job")
			return nil
		})
		if err != nil {
			log.Print(err)
		} else if !ran {
			fmt.Println("it has run already")
		}
	}
	// Output:
	// running the job
	// it has run already
}

// The error says what each node did.
func ExampleError() {
	client, err := redlock.New([]string{"unix:///dev/null", "unix:///dev/zero", "unix:///dev/full"})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	_, err = client.TryLock(context.Background(), "example/nowhere")
	if details, ok := errors.AsType[*redlock.Error](err); ok {
		fmt.Println(errors.Is(err, redlock.ErrNoQuorum), details.Op, details.Resource)
		for _, node := range details.Nodes {
			fmt.Println(node.URL, node.Outcome == redlock.OutcomeUnreachable)
		}
	}
	// Output:
	// true lock example/nowhere
	// unix:///dev/null true
	// unix:///dev/zero true
	// unix:///dev/full true
}

// The lock is handed to another process, which releases it by its token.
func ExampleLease_Detach() {
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx := context.Background()

	lease, err := client.Lock(ctx, "example/upload")
	if err != nil {
		log.Fatal(err)
	}
	token := lease.Token()
	lease.Detach()

	// In the other process:
	fmt.Println(client.UnlockToken(ctx, "example/upload", token))
	// Output: <nil>
}

// The lock is extended until the release. A release that the nodes do not confirm is no failure of the work.
func ExampleLease_Unlock() {
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	lease, err := client.Lock(context.Background(), "example/shipment")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("shipping")
	if err := lease.Unlock(); errors.Is(err, redlock.ErrNoQuorum) || errors.Is(err, redlock.ErrUnknown) {
		log.Print(err) // The work was protected, and the library repeats the release.
	} else if err != nil {
		fmt.Println("the work may have overlapped with another run:", err)
	}
	// Output: shipping
}

// An observer feeds your metrics.
func ExampleWithObserver() {
	client, err := redlock.New(nil, redlock.WithObserver(redlock.Observer{
		Acquired: func(name string, _ time.Duration) { fmt.Println("acquired", name) },
		Lost:     func(name string, why error) { fmt.Println("lost", name, why) },
	}))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	fmt.Println(client.Do(context.Background(), "example/observed", func(context.Context) error { return nil }))
	// Output:
	// acquired example/observed
	// <nil>
}

// The client logs in with a token that expires, and asks for the next one in time.
func ExampleWithCredentials() {
	fetchToken := func(context.Context) (string, time.Time, error) {
		return "a token from your identity service", time.Now().Add(15 * time.Minute), nil
	}
	client, err := redlock.New(nil, redlock.WithCredentials(func(ctx context.Context) (redlock.Credentials, error) {
		token, expires, err := fetchToken(ctx)
		return redlock.Credentials{Username: "default", Password: redlock.NewSecret(token), Expires: expires}, err
	}))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	fmt.Println(client.Do(context.Background(), "example/token", func(context.Context) error { return nil }))
	// Output: <nil>
}

// A test without a server checks what the work does when its lock is lost.
func ExampleClient_LoseLock() {
	client, err := redlock.New(nil, redlock.WithTestMode(redlock.TestBypass))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	err = client.Do(context.Background(), "orders/42", func(context.Context) error {
		return client.LoseLock("orders/42")
	})
	fmt.Println(errors.Is(err, redlock.ErrLost))
	// Output: true
}

func ExampleClient_Inspect() {
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	found, err := client.Inspect(context.Background(), "example/free")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(found.Held, found.NodesHeld)
	// Output: false 0
}
