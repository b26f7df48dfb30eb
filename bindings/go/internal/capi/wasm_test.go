//go:build !cgo || redlock_wasm

package capi

import (
	"encoding/json"
	"os"
	"testing"
)

func TestTheVersionIsThatOfTheLibrary(t *testing.T) {
	text, err := os.ReadFile("../../../../include/redlock.json")
	if err != nil {
		t.Skip("the description of the C API is not part of the packed module")
	}
	var described struct{ Version string }
	if err := json.Unmarshal(text, &described); err != nil || described.Version != Version() {
		t.Fatalf("the module has version %s, not %s: run tools/wasm update (%v)", Version(), described.Version, err)
	}
}
