package e2e

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/routetest"
	"github.com/queengate/queengate/wire"
)

func TestEveryGatewayRouteWarnsOrRefuses(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := shared(t).newCluster(t, `{}`)
	routetest.WantNothingIgnored(t, c.gateway(), func(r *wire.Route) bool { return r.Class != wire.ClassBlocked })
}

func TestMistakesAreRefusedOrGetWarnings(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{}`)
	c.push(t, items("q", "a", "t", 2))
	ack := `{"partitionId":"` + c.pop(t, "q", "batch=2").PartitionID + `","transactionId":`
	const configure = `POST /configure {"queue":"c",`
	for _, step := range []struct {
		request         string
		status          int
		result, warning string
	}{
		{`POST /ack ` + ack + `"t-0","success":false}`, 400, "field 'success' is not supported", ""},
		{`POST /ack ` + ack + `"t-1","status":"Completed"}`, 400, "status must be", ""},
		{`POST /ack?next=true&queue=q&group=g ` + ack + `"t-1"}`, 400, "use consumerGroup", ""},
		{"GET /resources/queues/q/depth", 200, `"pending":2`, ""},
		{`POST /ack?next=true&queue=idle&wait=true&timeout=300 ` + ack + `"t-0","success":true}`, 200, `"success":true`, "'success' is ignored"},
		{"GET /resources/queues/q/depth", 200, `"pending":1`, ""},
		{"GET /pop/queue/q?group=billing&wait=true", 400, "use consumerGroup", ""},
		{"GET /pop/queue/q?consumerGroup=billing&subscriptionMode=all", 200, `"consumerGroup":"billing"`, ""},
		{"GET /resources/queues/q/depth?consumerGroup=billing", 200, `"group":"billing"`, ""},
		{"GET /resources/queues/q/depth?consumerGroup=other&group=billing", 200, `"group":"billing"`, "'consumerGroup' is ignored"},
		{"GET /pop/queue/idle?wait=true&timeout=1500&wiat=1", 204, "", "did you mean wait?"},
		{`POST /push {"items":[{"queue":"late","payload":0},{"queue":"late","payload":1,"delayMs":600000}]}`, 400, "/timers", ""},
		{"GET /resources/queues/late", 404, "", ""},
		{"POST /consumer-groups/billing/queues/q/seek {}", 400, "toEnd=true", ""},
		{"GET /resources/queues/q/depth?consumerGroup=billing", 200, `"pending":2`, ""},
		{configure + `"options":{"encryption":true}}`, 400, "use encryptionEnabled", ""},
		{configure + `"options":{"colour":true}}`, 200, `"warnings":["field 'colour'`, "is ignored"},
		{configure + `"options":{"retentionSeconds":3600}}`, 200, `"retentionEnabled":false`, "retentionSeconds has no effect"},
		{`POST /configure {"queue":"d","completedRetentionSeconds":3600}`, 200, `"warnings":[`, "completedRetentionSeconds has no effect"},
		{`POST /configure {"queue":"e","retentionEnabled":true}`, 200, "", "retentionEnabled has no effect"},
		{configure + `"retentionEnabled":false,"retentionSeconds":60,"leaseTime":"30"}`, 200, `"leaseTime":30,`, ""},
		{configure + `"mode":"merge","retentionEnabled":"true"}`, 200, `"retentionEnabled":true`, ""},
		{configure + `"mode":"merge","retentionSeconds":120}`, 200, "", ""},
		{configure + `"retentionEnabled":true,"retentionSeconds":120}`, 200, `"leaseTime":30,`, ""},
		{configure + `"encryptionEnabled":true,"retentionEnabled":false,"retentionSeconds":0}`, 200, "", ""},
		{configure + `"leaseTime":30}`, 200, `"encryptionEnabled":true`, ""},
		{configure + `"mode":"replace"}`, 200, `"encryptionEnded":true`, ""},
	} {
		f := append(strings.SplitN(step.request, " ", 3), "")
		r := c.call(t, f[0], "/api/v1"+f[1], f[2])
		if r.status != step.status || !strings.Contains(string(r.body), step.result) {
			t.Errorf("%s: got %d %s, want %d with %s", step.request, r.status, r.body, step.status, step.result)
		}
		got := wire.ParseWarnings(r.header.Get(wire.HeaderWarning))
		if len(got) != min(len(step.warning), 1) || !strings.Contains(strings.Join(got, ""), step.warning) {
			t.Errorf("%s: got warnings %q, want %q", step.request, got, step.warning)
		}
	}
	r := c.call(t, "GET", "/api/v1/pop/queue/q?wiat=1", "", header("Authorization", ""))
	if got := r.header.Get(wire.HeaderWarning); r.status != 401 || got != "" {
		t.Errorf("without a key: got %d and the warning %q, want 401 and none", r.status, got)
	}
}
