//go:build compat

package e2e

import (
	"fmt"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestReleaseBesideTodayFollowsConfiguration(t *testing.T) {
	rel := lastRelease(t)
	writer, reader := brokersSideBySide(t, rel)
	for _, queue := range []string{"released", "current"} { // named after the writer
		configure := func(delay int) {
			writer("POST", "/configure", fmt.Sprintf(`{"queue":%q,"options":{"delayedProcessing":%d}}`, queue, delay)).shows(t, 200)
		}
		push := func(partition string) string {
			return fmt.Sprintf(`{"items":[{"queue":%q,"partition":%q,"payload":1}]}`, queue, partition)
		}
		pop := "/pop/queue/" + queue + "/partition/new?autoAck=true"
		const wait = "&wait=true&timeout=50000"
		configure(0)
		writer("POST", "/push", push("Default")).shows(t, 201)
		reader("GET", "/pop/queue/"+queue+"?autoAck=true"+wait, "").shows(t, 200)

		// A new partition does not change the configuration version.
		reader("GET", pop, "").shows(t, 204)
		writer("POST", "/push", push("new")).shows(t, 201)
		reader("GET", pop+wait, "").shows(t, 200)

		// Only the configuration version makes a broker look up the queues of a namespace again.
		discover := "/pop?namespace=" + queue
		reader("GET", discover, "").shows(t, 204)
		writer("POST", "/push", fmt.Sprintf(`{"items":[{"queue":"%s.a","payload":1}]}`, queue)).shows(t, 201)
		reader("GET", discover+wait, "").shows(t, 200)
		writer("POST", "/push", push("Default")).shows(t, 201)
		writer("POST", "/configure", fmt.Sprintf(`{"queue":%q,"namespace":%[1]q}`, queue)).shows(t, 200)
		reader("GET", discover+wait, "").shows(t, 200)

		configure(3600)
		testkit.Eventually(t, testkit.Patience, "the delay set by the "+queue+" broker", func() bool {
			reader("POST", "/push", push("new")).shows(t, 201)
			return reader("GET", pop, "").status == 204
		})
		writer, reader = reader, writer
	}
}
