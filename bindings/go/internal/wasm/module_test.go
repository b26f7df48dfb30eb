//go:build unix && (!cgo || redlock_wasm)

package wasm

import (
	"os"
	"path/filepath"
	"testing"
)

func TestADamagedCacheIsReplaced(t *testing.T) {
	folder := t.TempDir()
	cached := func() []string {
		if _, err := load(folder); err != nil {
			t.Fatal(err)
		}
		files, _ := filepath.Glob(folder + "/*/*")
		return files
	}
	files := cached()
	if len(files) == 0 {
		t.Skip("wazero has no compiler for this machine")
	}
	contents, _ := os.ReadFile(files[0])
	contents[len(contents)/2]++
	os.WriteFile(files[0], contents, 0o600)
	if len(cached()) != 0 || len(cached()) != 1 {
		t.Error("it was used, or is not made again")
	}
}

func TestNoCodeIsTakenFromWhereOthersCanWrite(t *testing.T) {
	home, _ := filepath.EvalSymlinks(t.TempDir())
	os.Chmod(home, 0o700)
	folder := filepath.Join(home, "cache", "wasm")
	if privateFolder(folder) != folder {
		t.Fatal("a private folder is refused")
	}
	for open, mode := range map[string]os.FileMode{home: 0o707, filepath.Dir(folder): 0o770, folder: 0o777 | os.ModeSticky} {
		if os.Chmod(open, mode); privateFolder(folder) != "" {
			t.Error(open, mode)
		}
		os.Chmod(open, 0o700)
	}
	if os.Chown(home, os.Geteuid()+1, -1) == nil && privateFolder(folder) != "" {
		t.Error("it belongs to another user")
	}
}
