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
// It returns [ErrConfig] and removes nothing if the key does not look like a lock of this library, because it may be your data.
//
// Do not call it in a loop, because each call looks anew and would find the next holder.
func (c *Client) ForceUnlock(ctx context.Context, resource string) (int, error) {
	defer runtime.KeepAlive(c)
	return c.engine.service.forceUnlock(ctx, resource, false)
}

// ForceUnlockAnyToken is like [Client.ForceUnlock], but also frees the lock of another library, or one with a token from
// [WithToken]. It deletes any string that is stored under this name.
func (c *Client) ForceUnlockAnyToken(ctx context.Context, resource string) (int, error) {
	defer runtime.KeepAlive(c)
	return c.engine.service.forceUnlock(ctx, resource, true)
}
