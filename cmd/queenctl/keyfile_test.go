package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// project replaces the file token in dir as Kubernetes does: by swapping the link to its folder.
func project(t *testing.T, dir, contents string) (path string) {
	t.Helper()
	version, err := os.MkdirTemp(dir, "..version")
	must(err)
	must(os.WriteFile(filepath.Join(version, "token"), []byte(contents), 0o600))
	must(os.Symlink(version, filepath.Join(dir, "..next")))
	must(os.Rename(filepath.Join(dir, "..next"), filepath.Join(dir, "..data")))
	path = filepath.Join(dir, "token")
	if err := os.Symlink("..data/token", path); !os.IsExist(err) {
		must(err)
	}
	return path
}

func TestKeyFileFollowsItsWriter(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	f, err := openKeyFile(project(t, dir, "\ufefffirst\r\n"))
	if err != nil {
		t.Fatal(err)
	}
	check := func(when, want, wantErr string) {
		t.Helper()
		got, err := f.current(t.Context())
		if got != want || (err == nil) != (wantErr == "") || err != nil && !strings.Contains(err.Error(), wantErr) {
			t.Errorf("%s: got %q, %v; want %q and the error %q", when, got, err, want, wantErr)
		}
	}
	check("at first", "first", "")
	project(t, dir, "other\n")
	check("after a swap", "other", "")
	project(t, dir, "")
	check("while it is empty", "other", "")
	must(os.Remove(f.path))
	check("while it is missing", "other", "")
	must(f.refused(t.Context(), "other"))
	check("while it is missing after a refusal", "", "no such file")
	project(t, dir, "third")
	check("when it is back", "third", "")
}
