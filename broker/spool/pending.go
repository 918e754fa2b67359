package spool

import (
	"errors"
	"io/fs"
	"os"
	"slices"
)

// HasFiles reports whether a spool folder has files that wait to be drained. The spool need not be open.
func HasFiles(dir string) (bool, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return fileName.MatchString(e.Name()) }), err
}
