// Package redlock provides locks that programs on different machines share, on one Redis server or on several independent ones.
// It uses the C library libredlock.
//
//	client, err := redlock.New(nil) // the servers in REDLOCK_SERVERS or REDIS_URL
//	...
//	err = client.Do(ctx, "orders/42", func(ctx context.Context) error { return ship(ctx, 42) })
//
// # Leases
//
// A lock is a lease: you hold it until a time that the library computes on the local clock. [Lease.Context] ends at that
// time, or as soon as the lock is found to be lost. Pass it to the work that the lock protects. A process that is paused can
// still act late; only the resource itself can reject that, with a fencing token: [WithFence].
//
// End every lease with [Lease.Unlock]. It does not depend on the context of the work, which may have ended.
//
// # Other kinds of locks
//
// [Client.LockAll] locks several names at once. Options let readers share a lock ([WithShared]), several clients hold it
// ([WithLimit]), or nobody else get it for a while ([WithMinHold]). [Client.Lead] runs a function in one of several processes.
//
// # Errors
//
// Every error matches one of the sentinel errors, such as [ErrNotAcquired] or [ErrNoQuorum], with [errors.Is]. [Error]
// contains the outcome on each node. A context that ends a wait is not a refusal: the error then matches [ErrCanceled] and the
// error of the context, and not ErrNotAcquired.
//
// # Goroutines and threads
//
// Use one [Client] for the whole process. Waiting goroutines use no threads: one goroutine per client waits for all of them
// in Go's poller. C never calls back into Go.
//
// # Requirements
//
// The package requires Go 1.24. With cgo on Linux and macOS it links libredlock, which pkg-config finds after `make install`. The
// module that `make dist-go` builds contains the library: nothing needs to be installed, and the build tag redlock_shared selects
// the installed one.
//
// Everywhere else, and with the build tag redlock_wasm, it runs the same library as WebAssembly, which it contains. That is pure
// Go and needs nothing else: see [Client.Backend].
package redlock
