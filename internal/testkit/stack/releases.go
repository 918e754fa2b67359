package stack

import (
	"os"
	"path/filepath"
	"testing"
)

// Releases returns the source trees in which scripts/compat.sh has built the releases. The first has format version 1, and so on.
// Under `make test/smoke`, all entries but the last are empty.
func Releases() []string { return filepath.SplitList(os.Getenv("QUEENGATE_TEST_RELEASES")) }

// LastRelease returns the tree of the only release whose programs must work beside today's.
func LastRelease(t *testing.T) string {
	t.Helper()
	trees := Releases()
	if len(trees) == 0 {
		t.Fatal("QUEENGATE_TEST_RELEASES names no release: run make compat")
	}
	return trees[len(trees)-1]
}

// ForReleases runs a parallel subtest with each release whose stored formats have at least this version.
func ForReleases(t *testing.T, format int, test func(t *testing.T, tree string)) {
	t.Parallel()
	trees := Releases()
	if len(trees) < format {
		t.Fatal("QUEENGATE_TEST_RELEASES names too few releases: run make compat")
	}
	for _, tree := range trees[format-1:] {
		if tree == "" {
			continue
		}
		t.Run(filepath.Base(tree), func(t *testing.T) {
			t.Parallel()
			test(t, tree)
		})
	}
}
