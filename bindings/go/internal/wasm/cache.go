package wasm

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// codeBytesMax limits what is read of a file in the cache. The machine code has a few megabytes.
const codeBytesMax = 64 << 20

// cacheFolder returns a folder that no other user can write, because its machine code is run. "": there is none.
func cacheFolder() string {
	caches, err := os.UserCacheDir()
	if err != nil || os.Getenv("REDLOCK_WASM_CACHE") == "off" {
		return ""
	}
	// One for each build of the module, so that its contents tell whether that was compiled.
	return privateFolder(filepath.Join(caches, "libredlock", "wasm", fmt.Sprintf("%08x", crc32.ChecksumIEEE(moduleBytes))))
}

// isWritable is asked first, because wazero would find it out after compiling, and drop the result.
func isWritable(folder string) bool {
	if folder == "" {
		return false
	}
	probe, err := os.CreateTemp(folder, "probe")
	if err != nil {
		return false
	}
	_ = probe.Close()
	return os.Remove(probe.Name()) == nil
}

// sealPaths returns the files that wazero has finished in the folder, each with the path of its seal.
//
// wazero's own checksum covers only the machine code, not the tables that say where to jump. So each file has a seal: an empty
// file that is named after the checksum of all its contents.
func sealPaths(folder string) map[string]string {
	found := map[string]string{}
	files, _ := fs.Glob(os.DirFS(folder), "*/*")
	for _, file := range files {
		if path := filepath.Join(folder, file); filepath.Ext(file) != ".tmp" {
			found[path] = filepath.Join(folder, "sealed-"+checksum(path))
		}
	}
	return found
}

// checksum returns "" for what cannot be read or is too large.
func checksum(path string) string {
	file, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer func() { _ = file.Close() }()

	sum := crc32.NewIEEE()
	size, err := io.Copy(sum, io.LimitReader(file, codeBytesMax))
	if err != nil || size == codeBytesMax {
		return ""
	}
	return fmt.Sprintf("%08x-%d", sum.Sum32(), size)
}

// sealFiles vouches for the files in the folder. Call it only after pruneCache and the compiler have both succeeded.
func sealFiles(folder string) (err error) {
	for _, path := range sealPaths(folder) {
		if _, missing := os.Stat(path); missing != nil && !strings.HasSuffix(path, "sealed-") {
			err = errors.Join(err, os.WriteFile(path, nil, 0o600))
		}
	}
	return err
}

// pruneCache removes damaged files. It reports whether code is left, and whether wazero may read the folder.
func pruneCache(folder string) (hasCode, isSound bool) {
	if folder == "" {
		return false, false
	}
	for file, path := range sealPaths(folder) {
		if _, err := os.Stat(path); err == nil {
			hasCode = true
		} else if os.RemoveAll(file) != nil {
			return false, false
		}
	}
	return hasCode, true
}

// privateFolder makes a folder and returns its path without links, or "" if another user could change it or one above it.
func privateFolder(folder string) string {
	existing := folder
	for _, err := os.Stat(existing); err != nil && existing != filepath.Dir(existing); _, err = os.Stat(existing) {
		existing = filepath.Dir(existing)
	}

	// Under sudo, nothing is made in the home of the other user.
	if resolveIfPrivate(existing, true) == "" || os.MkdirAll(folder, 0o700) != nil {
		return ""
	}
	return resolveIfPrivate(folder, false)
}

// resolveIfPrivate is like privateFolder for one that exists. mayBeSticky: others may add entries to it, as to /tmp.
func resolveIfPrivate(folder string, mayBeSticky bool) string {
	folder, err := filepath.EvalSymlinks(folder)
	if err != nil || !filepath.IsAbs(folder) {
		return ""
	}

	for path := folder; ; path, mayBeSticky = filepath.Dir(path), true {
		if info, err := os.Lstat(path); err != nil || !isFolderPrivate(info, mayBeSticky) {
			return ""
		}
		if path == filepath.Dir(path) {
			return folder
		}
	}
}
