package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

const configureRoute = "POST /api/v1/configure"

func TestAPlansDefaultRetention(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, "")
	app := c.asTenant(t)
	c.push(t, items("old", "p", "m", 1))
	c.override(t, `{"default_completed_retention_seconds":900,"max_retention_seconds":600}`)
	c.settle(t)
	c.push(t, items("pushed", "p", "m", 1))
	app.get("/api/v1/resources/queues/pushed").has(`{"options":{"retentionEnabled":true,"completedRetentionSeconds":600,"retentionSeconds":0}}`)
	for _, step := range []struct {
		body      string
		enabled   bool
		completed int
	}{
		{`{"queue":"old"}`, false, 0},
		{`{"queue":"pushed","mode":"replace"}`, true, 600},
		{`{"queue":"pushed","mode":"merge","completedRetentionSeconds":7}`, true, 7},
		{`{"queue":"pushed","mode":"merge"}`, true, 7},
		{`{"queue":"pushed","mode":"replace","retentionEnabled":false}`, false, 0},
		{`{"queue":"pushed"}`, false, 0},
		{`{"queue":"replaced"}`, true, 600},
		{`{"queue":"merged","mode":"merge"}`, true, 600},
		{`{"queue":"zero","completedRetentionSeconds":0}`, false, 0},
		{`{"queue":"inactive","retentionSeconds":5}`, false, 0},
		{`{"queue":"by-age","mode":"merge","retentionEnabled":true,"retentionSeconds":5}`, true, 0},
	} {
		app.want(200, configureRoute, step.body).has(`{"options":{"retentionEnabled":%t,"completedRetentionSeconds":%d}}`, step.enabled, step.completed)
	}
}

func TestAnEmptiedPartitionGivesWayAndKeepsItsOffsets(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := shared(t).newCluster(t, `{"max_partitions_per_queue":1}`)
	app := c.asTenant(t)
	app.want(200, configureRoute, `{"queue":"q","retentionEnabled":true,"completedRetentionSeconds":1}`)
	c.push(t, items("q", "ann", "first", 1))
	c.call(t, "POST", "/api/v1/push", items("q", "bob", "m", 1)).shows(t, 403, "set a completed retention")
	c.pop(t, "q", "wait=true&autoAck=true")
	testkit.Eventually(t, time.Minute, "room for bob", func() bool { return app.do("POST /api/v1/push", items("q", "bob", "m", 1)).status == 201 })
	app.want(403, "POST /api/v1/push", items("q", "cy", "m", 1))
	c.push(t, items("q", "ann", "second", 1))
	c.call(t, "GET", "/api/v1/pop/queue/q/partition/ann?wait=true", nil).shows(t, 200, `"offset":1`)
}

func TestStorageNamesWhatHoldsIt(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		pops             []string
		storage, refusal string
	}{
		"no reader": {nil, `{"completedBytes":0,"heldBy":[]}`, "400 bytes that no consumer group reads"},
		"completed": {[]string{"autoAck=true", "autoAck=true", "autoAck=true"}, `{"completedBytes":300}`, "300 bytes of completed messages until you set"},
		"one unfinished job": {
			[]string{"autoAck=true", "autoAck=false", "autoAck=true", "autoAck=true"},
			`{"completedBytes":100,"heldBy":[{"group":"workers","bytes":300,"messages":3,"partitions":1}]}`, `300 bytes until group \"workers\" finishes`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := shared(t).newCluster(t, `{"max_retained_bytes":400}`)
			app := c.asTenant(t)
			app.want(200, configureRoute, `{"queue":"a/jobs","unordered":true}`)
			job := m{"queue": "a/jobs", "payload": fmt.Sprintf("%098d", 0)}
			c.push(t, m{"items": []m{job, job, job, job}})
			for _, query := range tc.pops {
				c.call(t, "GET", "/api/v1/pop/queue/a%2Fjobs?wait=true&consumerGroup=workers&subscriptionMode=all&"+query, nil).shows(t, 200)
			}
			app.get("/api/v1/resources/queues/a%2Fjobs/storage").has("%s", tc.storage)
			testkit.Eventually(t, time.Minute, tc.refusal, func() bool { // a look-up that timed out is repeated later
				return strings.Contains(string(app.want(403, "POST /api/v1/push", m{"items": []m{job}}).body), tc.refusal)
			})
			text := c.call(t, "POST", "/api/v1/push", m{"items": []m{job}}, key(c.produce)).refusal(t).Error
			if !strings.Contains(text, "completed retention") || strings.Contains(text, "jobs") || strings.Contains(text, "workers") {
				t.Errorf("a key that may not read got %q, want the remedy and no names", text)
			}
		})
	}
}
