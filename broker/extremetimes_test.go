package broker

import (
	"net/url"
	"regexp"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

func TestExtremeTimesAreReturnedAsValidTimestamps(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, nil)
	w.pushNumbered("p", 1)
	timestamp := regexp.MustCompile(`"(-?\d+-\d\d-\d\dT[^"]+)"`)
	paths := []string{"/consumer-groups"}
	for _, at := range []string{"0000-01-01T00:00:00+14:00", "0001-01-01T00:00:00Z", "9999-12-31T23:59:59-12:00"} {
		at = url.QueryEscape(at)
		for _, report := range []string{"backlog", "queue-ops", "queue-parked-replicas", "retention", "workload"} {
			paths = append(paths, "/analytics/"+report+"?to="+at)
		}
		paths = append(paths, "/status/analytics?to="+at)
	}
	w.do("GET", "/api/v1/pop/queue/q?consumerGroup=g&subscriptionFrom="+url.QueryEscape("0000-01-01T00:00:00+14:00"), "").want(t, 200)
	for _, path := range paths {
		for _, match := range timestamp.FindAllStringSubmatch(w.do("GET", "/api/v1"+path, "").want(t, 200).body, -1) {
			if at, err := time.Parse(time.RFC3339, match[1]); err != nil || at.Year() < 1 {
				t.Errorf("%s returns the invalid timestamp %s", path, match[1])
			}
		}
	}
}
