//go:build smoke

package e2e

import "testing"

// make compat runs the same test with every release.
func TestLastReleaseDataOpens(t *testing.T) { releasedDataOpens(t, lastRelease(t)) }
