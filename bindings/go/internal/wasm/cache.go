package wasm

import (
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// cacheFolder returns a folder that this user can write and no other, because its machine code is run. "": there is none.
func cacheFolder() string {
	caches, err := os.UserCacheDir()
	if err != nil || os.Getenv("REDLOCK_WASM_CACHE") == "off" {
		return ""
	}
	// One for each build of the module, so that its contents tell whether that was compiled.
	folder := privateFolder(filepath.Join(caches, "libredlock", "wasm", fmt.Sprintf("%08x", crc32.ChecksumIEEE(code))))
	if folder == "" {
		return ""
	}
	// Otherwise wazero would find it out after compiling, and drop the result.
	probe, err := os.CreateTemp(folder, "probe")
	if err != nil {
		return ""
	}
	_ = probe.Close()
	_ = os.Remove(probe.Name())
	return folder
}

// hasCode says whether wazero has finished a file in the folder.
func hasCode(folder string) bool {
	if folder == "" {
		return false
	}
	files, _ := fs.Glob(os.DirFS(folder), "*/*")
	return slices.ContainsFunc(files, func(file string) bool { return filepath.Ext(file) != ".tmp" })
}

// privateFolder makes a folder and returns its path without links, or "" if another user could change it or one above it.
func privateFolder(folder string) string {
	existing := folder
	for _, err := os.Stat(existing); err != nil && existing != filepath.Dir(existing); _, err = os.Stat(existing) {
		existing = filepath.Dir(existing)
	}
	// Under sudo, nothing is made in the home of the other user.
	if guarded(existing, true) == "" || os.MkdirAll(folder, 0o700) != nil {
		return ""
	}
	return guarded(folder, false)
}

// guarded is like privateFolder for one that exists. mayBeSticky: others may add entries to it, as to /tmp.
func guarded(folder string, mayBeSticky bool) string {
	folder, err := filepath.EvalSymlinks(folder)
	if err != nil || !filepath.IsAbs(folder) {
		return ""
	}
	for path := folder; ; path, mayBeSticky = filepath.Dir(path), true {
		if info, err := os.Lstat(path); err != nil || !isOurs(info, mayBeSticky) {
			return ""
		}
		if path == filepath.Dir(path) {
			return folder
		}
	}
}
