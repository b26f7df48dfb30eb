//go:build !unix && !windows

package wasm

import (
	"errors"
	"io/fs"
)

// Here no socket can be read without waiting. Programs compile, but get no instance.
const hasSockets = false

func setNonblocking(uintptr) error            { return errors.ErrUnsupported }
func receiveNow(uintptr, []byte) (int, error) { return 0, errors.ErrUnsupported }
func sendNow(uintptr, []byte) (int, error)    { return 0, errors.ErrUnsupported }
func isFolderPrivate(fs.FileInfo, bool) bool  { return false }
