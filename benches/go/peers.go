package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"math"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	goredislib "github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
)

const ttl = 10 * time.Second

// retryDelay returns zero if a peer keeps its usual delay.
func retryDelay() time.Duration {
	ms, err := strconv.Atoi(cmp.Or(os.Getenv("BENCH_RETRY_MS"), "0"))
	check(err)
	return time.Duration(ms) * time.Millisecond
}

// openPool has a connection for each caller. With the default of ten for each processor, callers would queue for them.
func openPool(url string) *goredislib.Client {
	options, err := goredislib.ParseURL(url)
	check(err)
	options.PoolSize = mostCallers
	return goredislib.NewClient(options)
}

func openRedsync() (string, holdFunc) {
	var pools []redsyncredis.Pool
	for url := range strings.SplitSeq(os.Getenv("REDLOCK_NODES"), ",") {
		pools = append(pools, goredis.NewPool(openPool(url)))
	}
	return redsyncOn(pools...)
}

func openRedsyncOnCluster() (string, holdFunc) {
	options, err := goredislib.ParseClusterURL(os.Getenv("REDLOCK_NODES"))
	check(err)
	options.PoolSize = mostCallers
	return redsyncOn(goredis.NewPool(goredislib.NewClusterClient(options)))
}

func redsyncOn(pools ...redsyncredis.Pool) (string, holdFunc) {
	locks := redsync.New(pools...)
	options := []redsync.Option{redsync.WithExpiry(ttl)}
	if delay := retryDelay(); delay > 0 {
		options = append(options, redsync.WithRetryDelay(delay), redsync.WithTries(math.MaxInt))
	}
	return "redsync " + versionOf("github.com/go-redsync/redsync/v4") + " with go-redis", func(name string, work func()) {
		mutex := locks.NewMutex(name, options...)
		err := mutex.Lock()
		for hasGivenUp(err) {
			err = mutex.Lock()
		}
		check(err)
		work()
		if isReleased, err := mutex.Unlock(); !isReleased {
			log.Fatal("not released: ", err)
		}
	}
}

func hasGivenUp(err error) bool {
	if err == nil {
		return false
	}
	_, isTaken := errors.AsType[*redsync.ErrTaken](err)
	_, isPartlyTaken := errors.AsType[*redsync.ErrNodeTaken](err)
	return errors.Is(err, redsync.ErrFailed) || isTaken || isPartlyTaken
}

func openRedislock() (string, holdFunc) {
	ctx, locks := context.Background(), redislock.New(openPool(os.Getenv("REDLOCK_NODES")))
	// By default it does not wait at all. Its example of waiting retries after 100 ms.
	options := &redislock.Options{RetryStrategy: redislock.LinearBackoff(cmp.Or(retryDelay(), 100*time.Millisecond))}
	return "bsm/redislock " + versionOf("github.com/bsm/redislock") + " with go-redis", func(name string, work func()) {
		lock, err := locks.Obtain(ctx, name, ttl, options)
		for errors.Is(err, redislock.ErrNotObtained) || errors.Is(err, context.DeadlineExceeded) {
			lock, err = locks.Obtain(ctx, name, ttl, options)
		}
		check(err)
		work()
		check(lock.Release(ctx))
	}
}

func openRueidislock() (string, holdFunc) {
	server, err := rueidis.ParseURL(os.Getenv("REDLOCK_NODES"))
	check(err)
	locks, err := rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption: server,
		KeyValidity:  ttl,
		// Its README advises these two for one server of version 7.0.5 or later.
		KeyMajority:    1,
		NoLoopTracking: true,
		// The timeout that libredlock gets too. After a request that times out, a waiter may never be notified.
		TryNextAfter: 2 * time.Second,
	})
	check(err)
	return "rueidislock " + versionOf("github.com/redis/rueidis"), func(name string, work func()) {
		_, release, err := locks.WithContext(context.Background(), name)
		check(err)
		work()
		release()
	}
}
