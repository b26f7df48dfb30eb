module github.com/libredlock/libredlock/bindings/go

go 1.27

require (
	github.com/tetratelabs/wazero v1.12.0
	golang.org/x/sys v0.51.0
)
