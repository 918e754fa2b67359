//go:build system

package conformance

import "testing"

func TestConformance(t *testing.T) { runConformance(t, false) }

func TestTracing(t *testing.T) {
	server := runTracing(t, map[string]string{"node": "python", "go": "python", "python": "go"})
	t.Run("guide", func(t *testing.T) { runTracingGuide(t, project{t.TempDir(), server.url, server.key}) })
}
