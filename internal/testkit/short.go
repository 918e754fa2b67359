package testkit

import "testing"

// SkipIfShort keeps a slow test out of `make test` and `make test/race-quick`, which pass -short. `make test/rest` runs it.
func SkipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("slow; make test/rest runs it")
	}
}
