module github.com/libredlock/libredlock/tests/go/interop

go 1.27

require (
	github.com/alicebob/miniredis/v2 v2.41.0
	github.com/go-redis/redis/v8 v8.11.5 // NewLike also takes clients of this major version.
	github.com/go-redsync/redsync/v4 v4.18.1 // 4.18.2 needs rueidiscompat v1.0.80, which the module proxy has refused to serve.
	github.com/libredlock/libredlock/bindings/go v0.0.0
	github.com/redis/go-redis/v9 v9.24.1
	github.com/redis/rueidis v1.0.80
	golang.org/x/sync v0.25.0
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/dgryski/go-rendezvous v0.0.0-20200823014737-9f7001d12a5f // indirect
	github.com/tetratelabs/wazero v1.12.0 // indirect
	github.com/yuin/gopher-lua v1.1.2 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
)

replace github.com/libredlock/libredlock/bindings/go => ../../../bindings/go
