package stack

import (
	"os"
	"path/filepath"
	"testing"
)

// Releases returns the source trees in which scripts/compat.sh has built the releases. The first has format version 1, and so on.
func Releases() []string { return filepath.SplitList(os.Getenv("QUEENGATE_TEST_RELEASES")) }

// ForReleases runs a parallel subtest with each release whose stored formats have at least this version. Under
// `make compat/quick` it leaves out the releases between the oldest and the newest.
func ForReleases(t *testing.T, format int, test func(t *testing.T, tree string)) {
	t.Parallel()
	trees, quick := Releases(), os.Getenv("QUEENGATE_TEST_RELEASES_QUICK") != ""
	if len(trees) < format {
		t.Fatal("QUEENGATE_TEST_RELEASES names too few releases: run make compat")
	}
	for _, tree := range trees[format-1:] {
		if !quick || tree == trees[0] || tree == trees[len(trees)-1] {
			t.Run(filepath.Base(tree), func(t *testing.T) {
				t.Parallel()
				test(t, tree)
			})
		}
	}
}
