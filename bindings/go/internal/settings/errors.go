package settings

// NodeCauses returns the capi.Cause flags of a node in a *redlock.Error. The package redlock sets it when it is initialised.
var NodeCauses func(err error, node int) int32
