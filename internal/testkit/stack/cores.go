package stack

import (
	"path"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

// reserved holds the names of the running tests that have a core.
var reserved sync.Map

// ReserveCore waits until fewer tests than the machine has cores, in all packages, run a stack of several processes. Servers
// on an overloaded machine miss their own deadlines. The reservation lasts until the test ends, and covers its subtests.
//
// If those subtests are parallel, the test itself must not be. They would queue behind other tests that wait here for its core.
func ReserveCore(t testing.TB) {
	t.Helper()
	for name := t.Name(); name != "."; name = path.Dir(name) {
		if _, ok := reserved.Load(name); ok {
			return
		}
	}
	began := time.Now()
	testkit.Eventually(t, 20*time.Minute, "a free core", func() bool {
		for core := range runtime.GOMAXPROCS(0) {
			if testkit.TryReserve(t, "cores", core) {
				return true
			}
		}
		return false
	})
	t.Logf("waited %.0f s for a core", time.Since(began).Seconds())
	reserved.Store(t.Name(), nil)
	t.Cleanup(func() { reserved.Delete(t.Name()) })
}
