//go:build system

package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

// pop sends a pop with a query and a User-Agent, as another client than queenctl would.
func pop(t *testing.T, url, key, query, agent string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url+"/api/v1/pop/queue/mail?"+query, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+key)
	req.Header.Set("User-Agent", agent)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	if err := resp.Body.Close(); err != nil || resp.StatusCode != http.StatusNoContent {
		t.Fatalf("pop with %s: %s, %v", query, resp.Status, err)
	}
}

func TestFindingsNameTheClientsThatGetWarnings(t *testing.T) {
	t.Parallel()
	s := stack.Start(t, stack.Options{Env: []string{"QUEENGATE_WEBHOOKS_CHECK_INTERVAL=200ms"}})
	creds := s.Up.Credentials
	op := offlineCLI(t)
	op.ok("context", "import", s.Dir)
	op.ok("clusters", "create", "other", "--tenant", "demo", "--plan", "pro")
	tenant := func(key string) *cli {
		c := offlineCLI(t)
		c.env["QUEENCTL_URL"], c.env["QUEENCTL_KEY"] = creds.GatewayURL, key
		return c
	}
	neighbour := tenant(op.ok("keys", "create", "other", "reader", "--scopes", "read"))

	pop(t, creds.GatewayURL, creds.ConsumeKey, "", "correct/1.0")
	pop(t, creds.GatewayURL, creds.ConsumeKey, "wiat=true", "billing/1.4 \xff")
	for i := range 80 { // later, and more than a cluster keeps
		pop(t, creds.GatewayURL, creds.APIKey, fmt.Sprintf("nocache%d=1", i), "noisy/2.0")
	}
	op.eventually("more request warnings", "findings", "--kind", "request_warning")
	for _, c := range []*cli{op, tenant(creds.ReadKey)} {
		listed := c.ok("findings")
		for _, want := range []string{
			"demo demo request_warning", "The API key consume (", `User-Agent "billing/1.4 ?"`, "'wiat' is ignored; did you mean wait?",
			"30 more request warnings",
		} {
			if !contains(listed, want) || strings.Contains(listed, "correct/1.0") {
				t.Errorf("want %q, and no client without a warning, in:\n%s", want, listed)
			}
		}
	}
	if found := decode[[]wire.Finding](neighbour, "findings"); len(found) > 0 {
		t.Errorf("another cluster's key sees %+v", found)
	}
	neighbour.fails("no role on this cluster", "findings", "--cluster", "demo")
	tenant(creds.ProduceKey).fails("scope", "findings")

	op.ok("clusters", "set-status", "demo", "push_blocked", "--reason", "unpaid invoice")
	op.eventually("unpaid invoice", "findings")
	if listed := tenant(creds.ReadKey).ok("findings"); strings.Contains(listed, "unpaid") {
		t.Errorf("an API key sees the operator's reason:\n%s", listed)
	}
}

func TestStatusShowsTheVersionOfEveryServer(t *testing.T) {
	t.Parallel()
	s := stack.Start(t, stack.Options{})
	second := s.NewGateway(t)
	stack.StartServers(t, second)
	op := offlineCLI(t)
	op.ok("context", "import", s.Dir)
	var status statusReport
	testkit.Eventually(t, testkit.Patience, "the second gateway", func() bool {
		status = decode[statusReport](op, "status")
		return len(status.Service.Running) == 2
	})
	version := status.Service.Version
	if running := status.Service.Running; running[0].Version != version || running[1].Version != version {
		t.Errorf("want two gateways of version %s, got %+v", version, running)
	}
	op.prints("ready 0 "+version, "status")
}
