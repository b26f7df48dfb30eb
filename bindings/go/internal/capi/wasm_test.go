//go:build !cgo || redlock_wasm

package capi

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"testing"
)

// No compiler compares these with the header.
func TestConstantsAndVersionAreThoseOfTheLibrary(t *testing.T) {
	text, err := os.ReadFile("../../../../include/redlock.json")
	if err != nil {
		t.Skip("the description of the C API is not part of the packed module")
	}
	var described struct {
		Version   string
		Constants []struct {
			Name  string
			Value int64
		}
	}
	if err := json.Unmarshal(text, &described); err != nil || described.Version != Version() {
		t.Fatalf("the module has version %s, not %s: run tools/wasm update (%v)", Version(), described.Version, err)
	}
	native, _ := os.ReadFile("capi.go")
	own, _ := os.ReadFile("wasm_library.go")
	compared := 0
	for _, constant := range described.Constants {
		if name := regexp.MustCompile(`(\w+) += C\.` + constant.Name + `\n`).FindSubmatch(native); name != nil {
			if compared++; !regexp.MustCompile(fmt.Sprintf(`\t%s += %d\n`, name[1], constant.Value)).Match(own) {
				t.Errorf("%s is not %d", name[1], constant.Value)
			}
		}
	}
	if compared < 20 {
		t.Error("the constants are not read")
	}
}
