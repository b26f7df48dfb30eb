package redlock

import (
	"context"
	"runtime"
)

// opForceUnlock names a forced unlock, in errors and for the engine.
const opForceUnlock = "force unlock"

// ForceUnlock frees a stuck lock by its name, and returns how many holders it has removed: 0 if the lock was free. It looks once
// at who holds the lock, releases exactly those owner tokens, and ends their minimum hold times. It does not stop the holders.
// If the lock may still be taken, the error says what remains. If ctx ends first, only some holders may have been removed.
//
// Do not call it in a loop, because each call looks anew and would find the next holder.
func (c *Client) ForceUnlock(ctx context.Context, resource string) (int, error) {
	defer runtime.KeepAlive(c)
	return c.engine.service.forceUnlock(ctx, resource)
}
