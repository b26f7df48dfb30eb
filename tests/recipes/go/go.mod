module github.com/libredlock/libredlock/tests/recipes/go

go 1.27

replace github.com/libredlock/libredlock/bindings/go => ../../../bindings/go

require (
	github.com/go-co-op/gocron/v2 v2.23.2
	github.com/libredlock/libredlock/bindings/go v0.0.0
	github.com/robfig/cron/v3 v3.0.1
)

require (
	github.com/google/uuid v1.6.0 // indirect
	github.com/jonboulle/clockwork v0.5.0 // indirect
	github.com/tetratelabs/wazero v1.12.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
)
