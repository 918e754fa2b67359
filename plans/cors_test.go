package plans

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestCORSOriginsAreValidatedAndNormalized(t *testing.T) {
	t.Parallel()
	f := setup(t, time.Hour)
	const set = `SELECT queengate.set_cluster_cors($1, $2)`
	for _, bad := range []string{"app.example", "https://a.example/path", "https://*.example", "https://a\r\nX: y", "null", ""} {
		if _, err := f.pool.Exec(t.Context(), set, f.cluster, []string{bad}); err == nil || !strings.Contains(err.Error(), "cors_origins") {
			t.Errorf("%q: got %v, want an error that names the field", bad, err)
		}
	}
	f.exec(set, f.cluster, []string{"HTTPS://App.example:443/", "https://app.example", "http://[::1]:3000"})
	f.await("the origins", func(s *Snapshot) bool {
		return slices.Equal(s.ClusterByID(f.cluster).CORSOrigins, []string{"https://app.example", "http://[::1]:3000"})
	})
}
