//go:build system

package deploy

import (
	"testing"
)

func TestAlertsFireOnFaults(t *testing.T) {
	t.Parallel()
	if err := promtool(t, "testdata/alerts_test.yml"); err != nil {
		t.Error(err)
	}
}
