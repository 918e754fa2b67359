package e2e

import (
	"bytes"
	"net/http"
	"regexp"
	"slices"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// scopedToken returns a client that sends an operator's token for a cluster.
func (a adminClient) scopedToken(cluster, scope string) adminClient {
	a.t.Helper()
	return a.with(key(a.want(200, "POST /clusters/"+cluster+"/token", m{"scope": scope}).has(`{"scope": %q}`, scope).text("token")))
}

const nightlySchedule = `{"queue": "orders", "cron": "0 3 1 1 *", "payload": {"report": 1}}`

func TestScopedTokensAllowOnlyConfigurationRoutes(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, app := op.newTenant()
	other, _ := op.newTenant()
	const secret = "only-for-consumers"
	app.want(201, "POST /api/v1/push", m{"items": []m{{"queue": "orders", "payload": secret, "headers": m{"note": secret}}}})
	app.want(200, "PUT /api/v1/schedules/orders", nightlySchedule)

	direct, parameter := cluster{system: op.system, client: http.DefaultClient}, regexp.MustCompile(`[:*]\w+`)
	reads := []wire.Op{
		wire.OpListQueues, wire.OpListQueueOptions, wire.OpGetQueue, wire.OpBlockedOptions, wire.OpPreviewRetention,
		wire.OpListSchedules, wire.OpGetSchedule,
	}
	bodies := map[wire.Op]any{wire.OpConfigure: `{"queue": "orders"}`, wire.OpPutSchedule: nightlySchedule}
	for scope, allowed := range map[string][]wire.Op{
		"configuration:read": reads,
		"configuration":      slices.Concat(reads, []wire.Op{wire.OpConfigure, wire.OpPutSchedule}),
	} {
		token := op.scopedToken(slug, scope)
		for _, route := range wire.Routes {
			path := parameter.ReplaceAllString(route.Pattern, "orders")
			if route.Op == wire.OpEphemeralPop { // its query is validated first
				path += "?queue=orders"
			}
			r := direct.call(t, route.Method, path, bodies[route.Op], token.opts...)
			switch {
			case route.Class == wire.ClassBlocked && r.status >= 400, route.Op == wire.OpOpenAPI: // closed or open to everybody
			case !slices.Contains(allowed, route.Op):
				if r.status != 403 || !bytes.Contains(r.body, []byte("scope "+scope+" does not allow")) {
					t.Errorf("%s, %s: got %d %s, want a refusal for the scope", scope, route.Name(), r.status, r.body)
				}
			case r.status != 200 || bytes.Contains(r.body, []byte(secret)):
				t.Errorf("%s, %s: got %d %s, want 200 without the message", scope, route.Name(), r.status, r.body)
			}
		}
		token.get("/api/v1/schedules/orders").has(`{"data": {"report": 1}}`)
		token.with(header(wire.HeaderActCluster, other)).want(403, listQueues, nil)
		token.want(401, "GET /api/console/keys", nil)
		token.want(401, "POST /clusters/"+slug+"/token", nil)
		op.get("/audit?limit=1&action=cluster_token_issued&cluster="+slug).has(`{"items": [{"meta": {"scope": %q}}]}`, scope)
	}

	for _, scope := range []any{"admin", "", nil} {
		op.want(400, "POST /clusters/"+slug+"/token", m{"scope": scope}).has(`{"field": "scope"}`)
	}
	op.with(key(op.want(200, "POST /clusters/"+slug+"/token", `{}`).text("token"))).pushOne(201)
	op.get("/audit?limit=1&action=cluster_token_issued&cluster=" + slug).has(`{"items": [{"meta": {"scope": "admin"}}]}`)
}

func TestScopedTokensFollowTheClustersState(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	for _, c := range []struct {
		state       string
		read, write int
	}{{"push_blocked", 200, 200}, {"export_only", 200, 403}, {"paused", 429, 429}, {"suspended", 403, 403}} {
		op.want(200, "PUT /clusters/"+slug+"/status", m{"status": c.state})
		token := op.scopedToken(slug, "configuration")
		testkit.Eventually(t, testkit.Patience, c.state, func() bool {
			return token.do(listQueues, nil).status == c.read && token.do(configureRoute, `{"queue": "orders"}`).status == c.write
		})
		token.want(c.write, "PUT /api/v1/schedules/nightly", nightlySchedule)
	}
}
