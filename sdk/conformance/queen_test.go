//go:build system

package conformance

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// TestQueenSDK runs testdata/queen/scenarios.py with unmodified releases of Queen's Python SDK.
func TestQueenSDK(t *testing.T) {
	packages := testkit.Installed(t, "../../bin/queen-mq")
	root, err := sdkdriver.Root()
	if err != nil {
		t.Fatal(err)
	}
	// Not parallel, because its subtests are: see stack.ReserveCore.
	standard, enforcing := newServer(t), newServer(t, "QUEENGATE_BROKER_ENFORCE_RETRY_DELAY=true")

	all := []string{"0.15.0", "1.3.0", "2.6.0"}
	oldest, since1, since2 := all[:1], all[1:], all[2:]
	slow := fields{"max_req_per_sec": 1, "req_burst": 1}
	for _, scenario := range []struct {
		name     string
		releases []string
		server   *server
		limits   fields
	}{
		{"rate_limit", since1, standard, slow},
		{"rate_limit_fails", oldest, standard, slow},
		{"rate_limit_delays", oldest, standard, fields{"max_req_per_sec": 2, "req_burst": 1, "max_delay_ms": 25000}},
		{"push", all, standard, nil},
		{"consume_in_order", all, standard, nil},
		{"retry", all, standard, nil},
		{"retry_backoff", all, standard, nil},
		{"retry_delay_ignored", since2, standard, nil},
		{"retry_delay_enforced", since2, enforcing, nil},
		{"unordered", all, standard, nil},
		{"transaction", all, standard, nil},
		{"unordered_transaction", all, standard, nil},
		{"kv", since1, standard, nil},
		{"timers", since1, standard, nil},
		{"locks", since2, standard, nil},
		{"binary_formats", since2, standard, nil},
	} {
		for _, release := range scenario.releases {
			t.Run(scenario.name+"/"+release, func(t *testing.T) {
				t.Parallel()
				app := project{filepath.Join(root, "sdk/conformance/testdata/queen"), scenario.server.url, scenario.server.key}
				if scenario.name != "retry_delay_ignored" {
					app.url = newProxy(t, app.url).url // fails the test on a warning
				}
				if scenario.limits != nil {
					app.key = scenario.server.newKey(t, scenario.limits)
				}
				app.run(t, "env", fmt.Sprintf("PYTHONPATH=%s/%s:%[1]s/dependencies", packages, release), root+"/scripts/python.sh",
					"scenarios.py", scenario.name, fmt.Sprint("q", serial.Add(1)))
			})
		}
	}
}
