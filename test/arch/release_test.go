//go:build compat || smoke

package arch

import (
	"cmp"
	"testing"

	"github.com/queengate/queengate/internal/testkit/changelog"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestReleasedGoAPIStillExists(t *testing.T) {
	t.Parallel()
	released, today := publicAPI(t, stack.LastRelease(t)), publicAPI(t, repositoryRoot)
	changes := readFile(t, "CHANGELOG.md")
	for _, name := range released.brokenBy(today) {
		if !changelog.Announces(changes, name) {
			t.Errorf("%s was %s, and is %s: %s", name, released[name], cmp.Or(today[name], "gone"), changelog.Rule)
		}
	}
}
