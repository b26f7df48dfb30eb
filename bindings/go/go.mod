module github.com/libredlock/libredlock/bindings/go

go 1.24

require (
	github.com/tetratelabs/wazero v1.10.1
	golang.org/x/sys v0.35.0
)
