package stack

import (
	"flag"
	"path"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

// cores is this process's part of the reservations.
var cores = reservations{holders: map[string]bool{}}

type reservations struct {
	mu      sync.Mutex
	holders map[string]bool // the names of the running tests that have a core
	waiting int
}

// ReserveCore waits until fewer tests than the machine has cores, in all packages, run servers of their own. Servers on an
// overloaded machine miss their own deadlines. The reservation lasts until the test ends, and covers its subtests.
//
// If those subtests are parallel, the test itself should not be. Its core would be idle until all other parallel tests have begun.
func ReserveCore(t testing.TB) {
	t.Helper()
	if !cores.join(t.Name()) {
		return
	}
	parallel := flag.Lookup("test.parallel").Value.(flag.Getter).Get().(int)
	began := time.Now()
	testkit.Eventually(t, time.Hour, "a free core", func() bool {
		return cores.take(t.Name(), parallel, func() bool { return lockCore(t) })
	})
	t.Logf("waited %.0f s for a core", time.Since(began).Seconds())
	t.Cleanup(func() { cores.release(t.Name()) })
}

// lockCore takes a core from those that all test processes of the machine share, until the test ends.
func lockCore(t testing.TB) bool {
	for core := range runtime.GOMAXPROCS(0) {
		if testkit.TryReserve(t, "cores", core) {
			return true
		}
	}
	return false
}

// join counts a test as waiting, or returns false if the test or one of its parents has a core.
func (r *reservations) join(test string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name := test; name != "."; name = path.Dir(name) {
		if r.holders[name] {
			return false
		}
	}
	r.waiting++
	return true
}

// take gives a waiting test a core, if lock finds one.
//
// Waiting tests count towards go test's limit of parallel tests. Once they reach it, the holders in this process are idle, because
// their parallel subtests cannot start. One waiting test then borrows such a core, as all of them would otherwise wait for ever.
func (r *reservations) take(test string, parallel int, lock func() bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	holdersIdle := r.waiting >= parallel && len(r.holders) > 0
	if !holdersIdle && !lock() {
		return false
	}
	r.waiting--
	r.holders[test] = true
	return true
}

func (r *reservations) release(test string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.holders, test)
}
