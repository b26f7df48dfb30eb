// Package goredis replaces github.com/go-redsync/redsync/v4/redis/goredis and its packages v8 and v9.
package goredis

import "github.com/libredlock/libredlock/bindings/go/redsync"

// NewPool identifies the server of a go-redis client. See [redsync.NewPoolLike].
func NewPool(redisClient any) redsync.Pool { return redsync.NewPoolLike(redisClient) }
