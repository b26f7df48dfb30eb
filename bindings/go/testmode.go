package redlock

import (
	"cmp"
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
	if c.engine.testMode != TestBypass {
		return invalid("lose", resource, "LoseLock needs WithTestMode(TestBypass); to lose a lock in memory, use ResetMemory or UnlockToken")
	}

	holders := c.engine.pretendedHolders(resource)
	if len(holders) == 0 {
		return invalid("lose", resource, "nobody holds the lock")
	}
	for _, s := range holders {
		s.pretendLoss("LoseLock was called")
	}
	return nil
}

func (e *engine) pretendToken() string {
	if !e.base64Tokens {
		return rand.Text()
	}
	var random [16]byte
	rand.Read(random[:])
	return base64.StdEncoding.EncodeToString(random[:])
}

// pretendLock gives the lease a token, but no handle of the library.
func (e *engine) pretendLock(r *request, s *leaseState) error {
	status, failure := int32(capi.Closed), (*capi.Failure)(nil)
	bubble.Outside(func() { e.withHandle(func(h capi.Handle) { status, failure = h.CheckLock(&r.Request) }) })

	e.tablesMu.Lock()
	defer e.tablesMu.Unlock()
	if status = cmp.Or(e.endStatus, status); status != capi.OK {
		return newError("lock", r.Resource, status, failure)
	}
	if e.testMode == TestFail {
		return newError("lock", r.Resource, capi.NotAcquired, &capi.Failure{Message: "not acquired: the test mode is TestFail"})
	}

	e.lastTag++
	s.tag, s.token = e.lastTag, cmp.Or(r.Token, e.pretendToken())
	if r.Fence {
		s.fence = e.lastTag
	}
	e.leases[s.tag] = s
	return nil
}

func (s *leaseState) pretendExtension(ttl time.Duration) error {
	if ttl < time.Millisecond {
		return invalid("extend", s.resource, "the TTL is "+ttl.String())
	}
	if s.endError() == nil {
		return nil
	}
	status, failure := s.statusAfterEnd()
	return newError("extend", s.resource, status, failure)
}

func (s *leaseState) pretendLoss(reason string) {
	s.end(ErrLost, &capi.Failure{Message: fmt.Sprintf("%s: %q: %s", statusText(capi.Lost), s.resource, reason)})
}

// pretendedHolders returns the leases that hold a lock, the newest one last.
func (e *engine) pretendedHolders(resource string) (holders []*leaseState) {
	e.tablesMu.Lock()
	for _, s := range e.leases {
		if s.covers(resource) {
			holders = append(holders, s)
		}
	}
	e.tablesMu.Unlock()

	slices.SortFunc(holders, func(a, b *leaseState) int { return cmp.Compare(a.tag, b.tag) })
	return slices.DeleteFunc(holders, func(s *leaseState) bool { return s.endError() != nil })
}

// pretendByToken answers an extension or a release by token. Nobody holds a lock that was detached, so every token is accepted.
func (e *engine) pretendByToken(op, resource, token string) error {
	switch {
	case e.isClosing.Load():
		return newError(op, resource, capi.Closed, nil)
	case e.testMode == TestFail:
		return newError(op, resource, capi.Lost, nil)
	}

	for _, s := range e.pretendedHolders(resource) {
		if op == "unlock" && s.token == token {
			s.pretendLoss("it was released by its token")
		}
	}
	return nil
}

func (e *engine) pretendForceUnlock(resource string) (int, error) {
	if e.isClosing.Load() {
		return 0, newError("force unlock", resource, capi.Closed, nil)
	}
	holders := e.pretendedHolders(resource)
	for _, s := range holders {
		s.pretendLoss("ForceUnlock was called")
	}
	return len(holders), nil
}

func (e *engine) pretendInspection(resource string) (*Inspection, error) {
	if e.isClosing.Load() {
		return nil, newError("inspect", resource, capi.Closed, nil)
	}
	in := &Inspection{Held: e.testMode == TestFail}
	for _, s := range e.pretendedHolders(resource) {
		in.Held, in.Token, in.Holder, in.Remaining = true, s.token, e.label, s.ttl
		in.Holders = append(in.Holders, Holder{Token: s.token, Label: e.label, Remaining: s.ttl, Own: true})
	}
	return in, nil
}
