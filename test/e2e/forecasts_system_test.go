//go:build system

package e2e

import (
	"fmt"
	"sync"
	"testing"
	"time"
)

// Each row reads a forecast, applies its change, repeats the traffic and compares.
func TestForecastsMatchWhatThenHappens(t *testing.T) {
	t.Parallel()
	rows := map[string]func(op adminClient){
		"count lowered to the level": forecastCountAtLevel,
		"storage raised a little":    forecastStorage(1100),
		"storage raised enough":      forecastStorage(100_000),
		"seek back":                  forecastSeek(4, "2020-01-01T00:00:00Z"),
		"seek to tomorrow":           forecastSeek(0, time.Now().UTC().Add(24*time.Hour).Format(time.RFC3339)),
	}
	for groups := range 3 {
		rows[fmt.Sprintf("suggestion, %d groups", groups)] = forecastSuggestion(groups)
		for _, burst := range []int{10, 100, 200} {
			rows[fmt.Sprintf("plan with a burst of %d, %d groups", burst, groups)] = forecastPlan(groups, m{"msgs_burst": burst})
		}
		rows[fmt.Sprintf("plan with too few requests, %d groups", groups)] = forecastPlan(groups, m{
			"msgs_burst": 200, "max_req_per_sec": noRefill, "req_burst": 9 * (1 + groups),
		})
	}
	for _, policy := range []string{"allow", "ceiling", "refuse"} {
		rows["retry limit, "+policy] = forecastRetention(policy, m{"retryLimit": 7})
		rows["maximum wait, "+policy] = forecastRetention(policy, m{"maxWaitTimeSeconds": 3600})
		rows["completed retention, "+policy] = forecastRetention(policy, m{"retentionEnabled": true, "completedRetentionSeconds": 1})
	}

	// The rows mostly wait, so they run together whatever the number of cores.
	s := shared(t)
	var running sync.WaitGroup
	for name, row := range rows {
		running.Go(func() { t.Run(name, func(t *testing.T) { row(s.asOperator(t)) }) })
	}
	running.Wait()
}
