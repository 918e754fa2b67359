//go:build system

package deploy

import (
	"testing"
)

func TestAlertsFireOnFaults(t *testing.T) {
	t.Parallel()
	for _, file := range []string{"testdata/alerts_test.yml", "testdata/cluster_alerts_test.yml"} {
		if err := promtool(t, file); err != nil {
			t.Error(err)
		}
	}
}
