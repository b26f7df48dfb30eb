package redlock

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"slices"
	"time"

	"github.com/libredlock/libredlock/bindings/go/internal/bubble"
	"github.com/libredlock/libredlock/bindings/go/internal/capi"
)

// TestMode says how a client behaves in the tests of an application, where it has no server. See [WithTestMode].
type TestMode int

// The test modes.
const (
	// TestOff is the default: the client uses its servers.
	TestOff TestMode = iota
	// TestBypass grants every lock at once, even one that is held. A lease lasts until it is unlocked, or until [Client.LoseLock].
	TestBypass
	// TestFail refuses every lock at once with [ErrNotAcquired], as if another client held it.
	TestFail
)

// WithTestMode creates a client that contacts no server. [New] then ignores the URLs and the environment. The client still refuses
// invalid arguments and calls its observer.
func WithTestMode(mode TestMode) Option { return func(c *config) { c.testMode = mode } }

// placeholderURL is the address of a handle that only checks requests.
const placeholderURL = "unix:///dev/null"

// LoseLock ends the leases of this client on a resource, as if somebody had deleted the key. It works only in the mode
// [TestBypass], and returns [ErrInvalid] in any other mode or if the lock is not held.
func (c *Client) LoseLock(resource string) error {
	fake, isFake := c.engine.service.(*fakeService)
	if !isFake || fake.mode != TestBypass {
		return invalidArgumentError("lose", resource, "LoseLock needs WithTestMode(TestBypass); to lose a lock in memory, use ResetMemory or UnlockToken")
	}

	holders := fake.holders(resource)
	if len(holders) == 0 {
		return invalidArgumentError("lose", resource, "nobody holds the lock")
	}
	for _, s := range holders {
		fakeLoss(s, "LoseLock was called")
	}
	return nil
}

// fakeService is the lockService of a client in a test mode. It uses the library only to check requests.
type fakeService struct {
	engine *engine
	mode   TestMode
	label  string
	// base64Tokens means that generated tokens look like those of redsync.
	base64Tokens bool
}

// lock gives the lease a token, but no handle of the library.
func (f *fakeService) lock(_ context.Context, r *request, s *leaseState) error {
	e := f.engine
	status, failure := int32(capi.Closed), (*capi.Failure)(nil)
	bubble.Outside(func() { e.withHandle(func(h capi.Handle) { status, failure = h.CheckLock(&r.Request) }) })

	e.tablesMu.Lock()
	defer e.tablesMu.Unlock()
	if status = cmp.Or(e.endStatus, status); status != capi.OK {
		return newError("lock", r.Resource, status, failure)
	}
	if f.mode == TestFail {
		return newError("lock", r.Resource, capi.NotAcquired, &capi.Failure{Message: "not acquired: the test mode is TestFail"})
	}

	e.lastTag++
	s.tag, s.token = e.lastTag, cmp.Or(r.Token, f.newToken())
	if r.Fence {
		s.fence = e.lastTag
	}
	s.register()
	return nil
}

func (*fakeService) extend(_ context.Context, s *leaseState, ttl time.Duration) error {
	if ttl < time.Millisecond {
		return invalidArgumentError("extend", s.resource, "the TTL is "+ttl.String())
	}
	if s.endError() != nil {
		return s.errorAfterEnd("extend")
	}
	return nil
}

func (*fakeService) unlock(_ context.Context, s *leaseState, _ capi.Lease, _ time.Duration) error {
	if s.endCause != ErrReleased {
		return s.errorAfterEnd("unlock")
	}
	return nil
}

func (*fakeService) remaining(s *leaseState) time.Duration { return s.ttl }

// marginCheckInterval is long, because no deadline moves, and frequent checks would slow down a test that lets days pass on a fake
// clock.
func (*fakeService) marginCheckInterval(s *leaseState, _ time.Duration) time.Duration { return s.ttl }

func (f *fakeService) extendToken(_ context.Context, resource, _ string, _ time.Duration) error {
	return f.byTokenResult("extend", resource)
}

func (f *fakeService) unlockToken(_ context.Context, resource, token string) error {
	if err := f.byTokenResult("unlock", resource); err != nil {
		return err
	}

	for _, s := range f.holders(resource) {
		if s.token == token {
			fakeLoss(s, "it was released by its token")
		}
	}
	return nil
}

func (f *fakeService) forceUnlock(_ context.Context, resource string, _ bool) (removed int, err error) {
	if f.engine.isClosing.Load() {
		return 0, newError(opForceUnlock, resource, capi.Closed, nil)
	}

	holders := f.holders(resource)
	for _, s := range holders {
		fakeLoss(s, "ForceUnlock was called")
	}
	return len(holders), nil
}

func (f *fakeService) inspect(_ context.Context, resource string) (*Inspection, error) {
	if f.engine.isClosing.Load() {
		return nil, newError("inspect", resource, capi.Closed, nil)
	}

	in := &Inspection{Held: f.mode == TestFail, Age: -1}
	for _, s := range f.holders(resource) {
		in.Held, in.Token, in.Holder, in.Remaining = true, s.token, f.label, s.ttl
		in.Holders = append(in.Holders, Holder{Token: s.token, Label: f.label, Remaining: s.ttl, Own: true, Age: -1})
	}
	return in, nil
}

func (*fakeService) waitReady(capi.Canceller) result { return result{} }

func (*fakeService) stats() (Stats, error) { return Stats{}, nil }

func (f *fakeService) newToken() string {
	if !f.base64Tokens {
		return rand.Text()
	}
	var random [16]byte
	rand.Read(random[:])
	return base64.StdEncoding.EncodeToString(random[:])
}

// byTokenResult returns the result of an extension or a release by token. Nobody holds a lock that was detached, so TestBypass accepts
// every token.
func (f *fakeService) byTokenResult(op, resource string) error {
	switch {
	case f.engine.isClosing.Load():
		return newError(op, resource, capi.Closed, nil)
	case f.mode == TestFail:
		return newError(op, resource, capi.Lost, nil)
	}
	return nil
}

// holders returns the leases that hold a lock, the newest one last.
func (f *fakeService) holders(resource string) (holders []*leaseState) {
	f.engine.tablesMu.Lock()
	for _, s := range f.engine.leases {
		if s.locksResource(resource) {
			holders = append(holders, s)
		}
	}
	f.engine.tablesMu.Unlock()

	slices.SortFunc(holders, func(a, b *leaseState) int { return cmp.Compare(a.tag, b.tag) })
	return slices.DeleteFunc(holders, func(s *leaseState) bool { return s.endError() != nil })
}

// fakeLoss ends a lease as if the library had reported its loss.
func fakeLoss(s *leaseState, reason string) {
	s.end(ErrLost, &capi.Failure{Message: fmt.Sprintf("%s: %q: %s", statusText(capi.Lost), s.resource, reason)})
}
