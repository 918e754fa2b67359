package eventtext

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

func TestEveryEventHasASentenceAndALink(t *testing.T) {
	t.Parallel()
	s := Site{PublicURL: "https://q.example", SupportURL: "mailto:help@q.example"}
	field, _ := reflect.TypeFor[wire.WebhookConfig]().FieldByName("Events")
	missing := strings.Split(field.Tag.Get("enum"), ",")
	const expires = `"name":"ci","public_id":"abcd1234","expires_at":"2030-01-02T03:04:05Z"`
	for _, tt := range []struct{ event, data, want, page string }{
		{"finding.opened", `"cluster":"c","summary":"It fails","path":"/dashboard/x"`, "c: It fails.", "x"},
		{"finding.resolved", `"cluster":"c","summary":"It works","path":"/dashboard/x"`, "c: It works.", "x"},
		{"alert.lag", `"cluster":"c","state":"firing","queue":"q","group":"g","lag_messages":1,"lag_seconds":20`, "c: The backlog of g on q has 1 job and is 20 seconds old.", "groups/detail?group=g&queue=q&cluster=c"},
		{"alert.dead_letters", `"cluster":"c","state":"resolved","queue":"q"`, "c: The dead letters of q are no longer above their threshold.", "dead-letters?queue=q&cluster=c"},
		{"messages.expired", `"cluster":"c","unfinished":7`, "c: An age limit has removed 7 unfinished messages.", "queues?cluster=c"},
		{"quota.threshold_reached", `"cluster":"c","quota":"storage","percent":90`, "c: Storage limit: 90% used.", "limits?cluster=c"},
		{"cluster.status_changed", `"cluster":"c","status":"suspended","reason":"Unpaid"`, "c: The cluster is suspended, so its requests are refused (Unpaid); for help, see mailto:help@q.example.", "?cluster=c"},
		{
			"cluster.status_changed", `"cluster":"c","status":"export_only","cause":"tenant_deletion_scheduled","delete_at":"2030-01-02T03:04:05+00:00"`,
			"c: The account has been closed; the cluster will be deleted on 2 January 2030 at 03:04 UTC.", "organization?cluster=c",
		},
		{"cluster.status_changed", `"cluster":"c","status":"active","cause":"cluster_deletion_undone"`, "c: The deletion of the cluster has been undone.", "organization?cluster=c"},
		{"cluster.plan_changed", `"cluster":"c","plan":"pro","previous_plan":"pro"`, "c: The price of the plan pro has changed.", "billing?cluster=c"},
		{
			"cluster.plan_changed", `"cluster":"c","plan":"pro","previous_plan":"free","price":{"currency":"EUR","monthly_fee":"49.00","per_gib_month":"0.10","included_bytes":2147483648}`,
			"c: The plan has changed from free (no charge) to pro (49.00 EUR a month plus 0.10 EUR per GiB and month beyond 2 GiB).", "billing?cluster=c",
		},
		{"cluster.deleted", `"cluster":"c"`, "c: The cluster has been deleted.", "?cluster=c"},
		{"key.expiring", expires, "The operator key ci (abcd1234) expires on 2 January 2030 at 03:04 UTC.", "admin/keys"},
		{"certificate.expiring", `"cluster":"c",` + expires, "c: The certificate for ci expires on 2 January 2030 at 03:04 UTC.", "domains?cluster=c"},
		{"statement.issued", `"cluster":"c","month":"2030-01","statement_id":"1"`, "c: The statement for 2030-01 is ready.", "billing/detail?id=1&cluster=c"},
		{"tenant.signed_up", `"tenant":"t","plan":"free"`, "t: The tenant has signed up for the plan free.", "admin/tenants/detail?id=t"},
		{
			"tenant.signed_up", `"tenant":"t","plan":"pro","payment_required":true`,
			"t: The tenant has signed up for the plan pro, but has no cluster until it has given its payment details.", "admin/tenants/detail?id=t",
		},
		{"webhook.test", `"webhook_id":"1"`, "This is a test of your Queengate webhook.", "webhooks/detail?id=1"},
	} {
		missing = slices.DeleteFunc(missing, func(event string) bool { return event == tt.event })
		if got := s.Describe(tt.event, json.RawMessage("{"+tt.data+"}"), false); got.Sentence != tt.want || got.Link != "https://q.example/dashboard/"+tt.page {
			t.Errorf("%s: got %q and %s, want %q and %s", tt.event, got.Sentence, got.Link, tt.want, tt.page)
		}
	}
	if len(missing) > 0 {
		t.Errorf("add the sentences of %v", missing)
	}
}
