package interop

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	redis8 "github.com/go-redis/redis/v8"
	redlock "github.com/libredlock/libredlock/bindings/go"
)

func TestTheClientsOfGoRedis8AreRead(t *testing.T) {
	address, _, _ := strings.Cut(strings.TrimPrefix(os.Getenv("REDLOCK_NODES"), "redis://"), ",")
	universal := &redis8.UniversalOptions{Addrs: []string{address}, DB: 3}
	used := redis8.NewUniversalClient(universal)
	defer used.Close()
	if err := used.Ping(t.Context()).Err(); err != nil {
		t.Fatal(err)
	}
	for _, given := range []any{used, universal, universal.Simple()} {
		client, err := redlock.NewLike(given, redlock.WithNodeTimeout(2*time.Second))
		if err != nil {
			t.Fatalf("%T: %v", given, err)
		}
		err = client.Do(t.Context(), t.Name(), func(ctx context.Context) error { return used.Get(ctx, t.Name()).Err() })
		if err = errors.Join(err, client.Close()); err != nil {
			t.Errorf("%T: %v", given, err)
		}
	}
	// Their default Dialer and NewClient must not count as custom ones.
	cluster := redis8.NewClusterClient(universal.Cluster())
	defer cluster.Close()
	for _, given := range []any{cluster, &redis8.FailoverOptions{MasterName: "main", SentinelAddrs: universal.Addrs}} {
		client, err := redlock.NewLike(given)
		if err != nil {
			t.Fatalf("%T: %v", given, err)
		}
		client.Close()
	}
}
