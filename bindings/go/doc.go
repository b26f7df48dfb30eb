// Package redlock provides distributed locks on Redis or Valkey, with one server or with several independent ones.
//
//	client, err := redlock.New(nil) // the servers in REDLOCK_SERVERS or REDIS_URL
//	...
//	err = client.Do(ctx, "orders/42", func(ctx context.Context) error { return ship(ctx, 42) })
//
// [Client.Do] waits for the lock, and extends it for as long as the function runs. [Client.TryDo] skips the function if the lock
// is busy. If you already use go-redis, create the client with [NewLike]. Use one [Client] for the whole process, and end it with
// [Client.Shutdown]. Goroutines that wait for a lock use no threads.
//
// # Leases
//
// A lock is a lease: it expires after its TTL unless it is extended, so a process that crashes cannot keep it. If the lock is lost,
// the context of the function ends. Pass that context to the work that the lock protects. A paused process can still write after
// its lock has ended. Only your storage can reject such a write, with a fencing token ([WithFence]).
//
// [Client.Lock] returns a [Lease] that is extended until you release it with [Lease.Unlock].
//
// # Lock types
//
// Options turn a lock into a multi-lock ([WithAlso]), a read lock ([WithShared]), a semaphore ([WithLimit]), or a rate limit
// ([WithMinHold]). [Client.Once] runs a scheduled job on one machine, and [Client.Lead] provides leader election.
//
// # Errors
//
// Every error matches one of the sentinel errors, such as [ErrNotAcquired] or [ErrNoQuorum], with [errors.Is]. [Error]
// contains the outcome on each node, which is one entry in the list of servers. When a context ends a wait, the error matches
// [ErrCanceled] and the error of the context, and not ErrNotAcquired.
//
// # Testing
//
// [WithTestMode] creates a client that needs no server. Clients also work under testing/synctest.
//
// # Backends
//
// With cgo on Linux and macOS, the package links the C library libredlock, which a release of this module contains. Everywhere
// else, and with the build tag redlock_wasm, it runs the same library as WebAssembly in pure Go. See [Client.Backend] and
// [Precompile].
//
// The manual is at https://github.com/libredlock/libredlock/blob/main/docs/go.md.
package redlock
