module github.com/libredlock/libredlock/tests/soak/clients/go

go 1.27

require github.com/libredlock/libredlock/bindings/go v0.0.0

require (
	github.com/tetratelabs/wazero v1.12.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
)

replace github.com/libredlock/libredlock/bindings/go => ../../../../bindings/go
