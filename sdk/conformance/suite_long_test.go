//go:build system && long

package conformance

import "testing"

func TestConformanceLong(t *testing.T) { runConformance(t, true) }

func TestTracingOnOtherRuntimes(t *testing.T) {
	runTracing(t, map[string]string{"deno": "python-async", "bun": "go", "python-async": "node"})
}
