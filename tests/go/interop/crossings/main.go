// Crossings is the adapter for tests/conformance/crossings, whose protocol tests/conformance/README.md describes.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

const (
	extension    = 600 * time.Second
	closeTimeout = time.Second
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: crossings FORM NAME")
	}
	form, name := os.Args[1], os.Args[2]
	client, err := redlock.New(nil)
	if err != nil {
		log.Fatal(err)
	}

	obey := (&caller{client: client, name: name}).obey
	if form != "calls" {
		obey = startHolder(client, form, name).obey
	}
	for orders := bufio.NewScanner(os.Stdin); orders.Scan(); {
		obey(orders.Text())
	}
}

func report(err error) {
	result := "error"
	switch {
	case err == nil:
		result = "ok"
	case errors.Is(err, redlock.ErrLost):
		result = "lost"
	case errors.Is(err, redlock.ErrClosed):
		result = "closed"
	case errors.Is(err, redlock.ErrNoQuorum), errors.Is(err, redlock.ErrUnknown), isCancelledRelease(err):
		result = "unconfirmed"
	case errors.Is(err, redlock.ErrCanceled):
		result = "aborted"
	}
	fmt.Println("result", result, err)
}

func isCancelledRelease(err error) bool {
	failure, isFound := errors.AsType[*redlock.Error](err)
	return errors.Is(err, redlock.ErrCanceled) && isFound && failure.Op == "unlock"
}

// caller makes one call for each order.
type caller struct {
	client *redlock.Client
	name   string
	lease  *redlock.Lease
}

func (c *caller) obey(order string) { report(c.call(context.Background(), order)) }

func (c *caller) call(ctx context.Context, order string) (err error) {
	switch order {
	case "acquire":
		c.lease, err = c.client.Lock(ctx, c.name, redlock.WithMaxHold(time.Millisecond)) // No extension, but the TTL of the environment.
		return err
	case "extend":
		return c.lease.Extend(ctx, extension)
	case "release":
		return c.lease.Unlock()
	case "extend-token":
		return c.client.ExtendToken(ctx, c.name, c.lease.Token(), extension)
	case "unlock-token":
		return c.client.UnlockToken(ctx, c.name, c.lease.Token())
	case "inspect":
		found, err := c.client.Inspect(ctx, c.name)
		if err == nil && !found.Held {
			return errors.New("the lock is not held")
		}
		return err
	case "force-unlock":
		_, err = c.client.ForceUnlock(ctx, c.name)
		return err
	}
	return fmt.Errorf("unknown order %q", order)
}

// holder holds a lock in a goroutine of its own, while another takes the orders.
type holder struct {
	client *redlock.Client
	// cancel ends the context of the caller, and ending ends the work.
	cancel context.CancelFunc
	ending chan struct{}

	// entered is closed when the work has set the two fields above it.
	signal  context.Context
	isHeld  func() bool
	entered chan struct{}
}

func startHolder(client *redlock.Client, form, name string) *holder {
	ctx, cancel := context.WithCancel(context.Background())
	h := &holder{client: client, cancel: cancel, ending: make(chan struct{}), entered: make(chan struct{})}
	go func() { report(h.hold(ctx, form, name)) }()
	return h
}

func (h *holder) hold(ctx context.Context, form, name string) error {
	block := func(ctx context.Context) error {
		h.work(ctx, func() bool { return ctx.Err() == nil })
		return nil
	}
	switch form {
	case "block":
		return h.client.Do(ctx, name, block)
	case "leader":
		return h.client.Lead(ctx, name, block)
	case "lease":
		lease, err := h.client.Lock(ctx, name)
		if err != nil {
			return err
		}
		h.work(lease.Context(), func() bool { return lease.Remaining() > 0 })
		return lease.UnlockContext(ctx)
	}
	return fmt.Errorf("unknown form %q", form)
}

func (h *holder) work(signal context.Context, isHeld func() bool) {
	if h.signal != nil {
		fmt.Println("result again")
		select {}
	}
	h.signal, h.isHeld = signal, isHeld
	close(h.entered)
	fmt.Println("held")
	<-h.ending
}

func (h *holder) obey(order string) {
	<-h.entered
	switch order {
	case "watch":
		context.AfterFunc(h.signal, h.tell)
	case "check":
		fmt.Println("checked", map[bool]string{true: "held", false: "lost"}[h.isHeld()])
	case "close-keep":
		h.client.Close()
	case "close-release":
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		defer cancel()
		log.Print("Shutdown returned ", h.client.Shutdown(ctx))
	case "cancel":
		h.cancel()
		close(h.ending)
	case "end":
		close(h.ending)
	default:
		log.Fatalf("unknown order %q", order)
	}
}

func (h *holder) tell() {
	if why := context.Cause(h.signal); errors.Is(why, redlock.ErrLost) || errors.Is(why, redlock.ErrClosed) {
		fmt.Println("told")
	}
}
