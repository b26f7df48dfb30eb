package settings

// The package redlock sets these when it is initialised.
var (
	// WaitsForReplicas reports whether a *redlock.Client has min_replicas.
	WaitsForReplicas func(client any) bool
	// MayExpire is a redlock.LockOption for a lease that may expire or be garbage-collected without a line in the log.
	MayExpire any
	// NewToken returns a redlock.LockOption like WithToken, for a token that was made for this call.
	NewToken func(token string) any
	// Base64Tokens is a redlock.Option with which generated tokens look like those of redsync, unless the client has min_replicas.
	Base64Tokens any
)
