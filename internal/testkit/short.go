package testkit

import "testing"

// SkipIfShort moves a slow test from `make test`, which passes -short, to `make test/rest`. Call it in the first line of a
// top-level test, where scripts/gotest.sh finds it.
func SkipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("slow; make test/rest runs it")
	}
}
