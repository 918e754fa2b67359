package arch

import (
	"os"
	"strings"
	"testing"
)

// The tests of stored data list these files, so they would not notice that one is missing.
func TestEveryReleaseHasItsFixtures(t *testing.T) {
	t.Parallel()
	releases := strings.Split(strings.TrimSpace(readFile(t, "scripts/releases.txt")), "\n")[1:]
	for i, release := range releases {
		version, commit, _ := strings.Cut(release, " ")
		files := []string{"migrations/testdata/broker-" + commit + ".sql"}
		if i > 0 { // the first release's values had other defaults
			files = append(files, "deploy/testdata/values-"+commit+".yaml")
		}
		if i == len(releases)-1 {
			files = append(files, "broker/store/testdata/statements-"+commit+".json")
		}
		for _, file := range files {
			if _, err := os.Stat(repositoryRoot + file); err != nil {
				t.Errorf("release %s: %v", version, err)
			}
		}
	}
}
