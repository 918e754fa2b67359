package main

import (
	"encoding/json"
	"path/filepath"
	"testing"

	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

func TestAnAPIKeyCollectsTheAuditLogAndReadsReports(t *testing.T) {
	t.Parallel()
	op, c := newCLI(t), offlineCLI(t)
	op.part("keys: [{name: reports, scopes: [audit, audit:tenant, usage, billing]}]").converges()
	op.prints("reports active audit,audit:tenant,billing,usage", "keys", "list", op.cluster)
	c.env["QUEENCTL_URL"] = stack.Shared(t).Up.Credentials.GatewayURL
	c.env["QUEENCTL_KEY"] = op.ok("keys", "create", op.cluster, "collector", "--scopes", "audit,usage,billing")

	collect := []string{"audit", "--action", "api_key_issued", "--cursor-file", filepath.Join(t.TempDir(), "cursor")}
	c.eventually(`"target_name":"collector"`, collect...)
	if again := c.ok(collect...); again != "" {
		t.Errorf("the second run repeats entries: %s", again)
	}
	op.ok("keys", "create", op.cluster, "later")
	c.eventually(`"target_name":"later"`, collect...)

	c.prints("cluster_created", "audit", "--cluster", op.cluster)
	c.fails("no role on this cluster", "audit", "--cluster", "demo")
	c.eventually(op.cluster, "usage", "report", "--csv")
	c.prints("Forecast:", "usage", "forecast", op.cluster)
	c.prints("statement_id", "billing", "statements", "--csv")
	c.prints("pro", "billing", "history", op.cluster)
	c.prints(`"month"`, "billing", "cost", "--json")
	c.fails("leave out the name", "billing", "cost", "demo")

	c.prints("TARGET DETAILS", "audit")
	c.prints("later", "audit", "--action", "api_key_issued")
	c.env["QUEENCTL_KEY"] = op.ok("keys", "create", op.cluster, "all", "--scopes", "audit:tenant")
	c.eventually("tenant_created", "audit")
	if out := c.ok("audit", "--cluster", op.cluster); contains(out, "tenant_created") {
		t.Errorf("--cluster does not filter:\n%s", out)
	}
	c.env["QUEENCTL_KEY"] = "your-key"
	c.fails("is malformed", "audit")
}

func TestAuditDetails(t *testing.T) {
	t.Parallel()
	for meta, want := range map[string]string{
		`{"reason": null}`: "ada@example.com",
		`{"reason": "wrong_totp", "client": "192.0.2.1"}`:     "ada@example.com reason=wrong_totp client=192.0.2.1",
		`{"clients": ["192.0.2.1", "::1"], "count": 2000000}`: "ada@example.com clients=[192.0.2.1 ::1] count=2000000",
	} {
		entry := wire.AuditEntry{TargetName: "ada@example.com"}
		if err := json.Unmarshal([]byte(meta), &entry.Meta); err != nil {
			t.Fatal(err)
		}
		if got := auditDetails(entry); got != want {
			t.Errorf("details of %s = %q, want %q", meta, got, want)
		}
	}
}
