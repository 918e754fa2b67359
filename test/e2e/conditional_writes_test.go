package e2e

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestExpectGuardsSettings(t *testing.T) {
	t.Parallel()
	rows := []struct {
		name, write, body, read, remove string
		status                          int
	}{
		{
			"queue", "POST /api/v1/configure", `{"queue":"q","options":{"leaseTime":%d},"expect":%d}`,
			"/api/v1/resources/queues/q", "DELETE /api/v1/resources/queues/q", 200,
		},
		{
			"schedule", "PUT /api/v1/schedules/s", `{"queue":"q","cron":"0 3 29 2 *","payload":%d,"expect":%d}`,
			"/api/v1/schedules/s", "DELETE /api/v1/schedules/s", 200,
		},
		{
			"ephemeral queue", "POST /api/v1/ephemeral/configure", `{"queue":"q","options":{"maxLength":%d},"expect":%d}`,
			"/api/v1/ephemeral/queues", "DELETE /api/v1/ephemeral/queue/q", 201,
		},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			queues := newTenantWithAllFeatures(t)
			body := func(value int, expect int64) string { return fmt.Sprintf(row.body, value, expect) }
			type versioned struct {
				Version int64
				Queues  []struct{ Version int64 }
			}
			save := func(value int, expect int64) int64 {
				return decode[versioned](t, queues.want(row.status, row.write, body(value, expect)).body).Version
			}
			stored := func() int64 {
				found := decode[versioned](t, queues.do("GET "+row.read, nil).body)
				if len(found.Queues) > 0 {
					return found.Queues[0].Version
				}
				return found.Version
			}
			refuse := func(value int, expect, current int64) {
				t.Helper()
				queues.want(412, row.write, body(value, expect)).has(`{"code":"precondition_failed"}`)
				if got := stored(); got != current {
					t.Errorf("a refused write changed the version from %d to %d", current, got)
				}
			}

			first := save(1, 0)
			if repeated := save(1, 0); repeated != first {
				t.Errorf("a repeated creation changed the version from %d to %d", first, repeated)
			}
			refuse(2, 0, first)
			second := save(2, first)
			save(2, first) // a repeat
			refuse(3, first, second)
			queues.want(400, row.write, body(3, -1))

			var winners atomic.Int32
			var writers sync.WaitGroup
			for value := 10; value < 16; value++ {
				writers.Go(func() {
					if queues.do(row.write, body(value, second)).status == row.status {
						winners.Add(1)
					}
				})
			}
			writers.Wait()
			if winners.Load() != 1 {
				t.Errorf("%d concurrent writers of one version succeeded", winners.Load())
			}

			last := stored()
			queues.want(200, row.remove, nil)
			refuse(4, last, 0)
		})
	}
}

func newTenantWithAllFeatures(t *testing.T) adminClient {
	t.Helper()
	op := shared(t).asOperator(t)
	slug, queues := op.newTenant()
	op.want(201, "POST /plans", m{"code": slug, "features": m{"ephemeral": true, "timers": true}})
	op.want(200, "PATCH /clusters/"+slug, m{"plan": slug})
	return queues
}

func TestTrafficKeepsTheVersionOfSettings(t *testing.T) {
	t.Parallel()
	queues := newTenantWithAllFeatures(t)
	type versioned struct{ Version int64 }
	queue := decode[versioned](t, queues.want(200, "POST /api/v1/configure", m{"queue": "q"}).body)
	schedule := decode[versioned](t, queues.want(200, "PUT /api/v1/schedules/s", m{"queue": "q", "cron": "@yearly", "payload": 1}).body)
	queues.want(200, "POST /api/v1/schedules/s/run", nil)
	queues.get("/api/v1/resources/queues/q").has(`{"version":%d,"totals":{"total":1}}`, queue.Version)
	queues.get("/api/v1/schedules/s").has(`{"version":%d}`, schedule.Version)
}

func TestATimerWithExpectReplacesNoOther(t *testing.T) {
	t.Parallel()
	queues := newTenantWithAllFeatures(t)
	timer := func(key, txn string) m {
		return m{"op": "schedule", "queue": "q", "timerKey": key, "txn": txn, "delayMs": 3_600_000, "payload": "MQ==", "expect": 0}
	}
	queues.want(200, "POST /api/v1/timers", []m{timer("k", "first")})
	queues.want(200, "POST /api/v1/timers", []m{timer("k", "first")}) // a repeat
	queues.want(412, "POST /api/v1/timers", []m{timer("k", "second")})
	queues.want(412, "POST /api/v1/transaction", m{"operations": []m{}, "timers": []m{timer("k", "second")}})
	queues.want(400, "POST /api/v1/timers", []m{timer("k", "second"), timer("other", "third")})
	queues.get("/api/v1/timers/q/k").has(`{"txn":"first"}`)
}

func TestIfNoneMatchOnlyCreatesAnIssuer(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	issuer := "/tenants/" + slug + "/issuers/corp"
	config := func(audience string) m {
		return m{"issuer": "https://id.test", "audience": audience, "rules": []m{{"claim": "c", "value": "v", "roles": []string{"viewer"}}}}
	}
	creator := op.with(header("If-None-Match", "*"))
	creator.want(200, "PUT "+issuer, config("first"))
	creator.want(412, "PUT "+issuer, config("second"))
	op.get(issuer).has(`{"audience":"first"}`)
}

func TestATenantIsCreatedWithItsClusterOrNotAtAll(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	taken, _ := op.newTenant()
	slug := uniqueSlug()
	request := func(tenant, cluster string) m {
		return m{"tenant": tenant, "slug": cluster, "new_tenant": m{"name": "Acme"}}
	}
	op.want(409, "POST /clusters", request(slug, taken)).has(`{"field":"slug"}`)
	op.want(409, "POST /clusters", request(taken, slug)).has(`{"field":"tenant"}`)
	op.want(400, "POST /clusters", request("Not a slug", slug)).has(`{"field":"tenant"}`)
	op.scoped("clusters").want(403, "POST /clusters", request(slug, slug))
	op.want(404, "GET /tenants/"+slug, nil)
	op.want(201, "POST /clusters", request(slug, slug))
	op.get("/tenants/" + slug).has(`{"name":"Acme","clusters":1}`)
}

func TestHandingOverIsAllOrNothing(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	owners := "/tenants/" + slug + "/owners"
	first, owner := op.newMember(slug, "admin")
	second, _ := op.newMember(slug, "viewer")
	op.want(201, "POST "+owners, m{"email": first})
	withoutLogin := "new-" + first
	op.want(201, "POST /users", m{"email": withoutLogin, "tenant": slug})

	owner.want(409, "POST /api/console/owners", m{"email": withoutLogin, "hand_over": true})
	owner.want(400, "POST /api/console/owners", m{"email": first, "hand_over": true})
	op.want(400, "POST "+owners, m{"email": second, "hand_over": true})
	op.get(owners).has(`{"items":[{"email":%q}]}`, first)
	owner.want(201, "POST /api/console/owners", m{"email": second, "hand_over": true})
	op.get(owners).has(`{"items":[{"email":%q}]}`, second)
}

func TestAKeyThatIsRotatedAgainKeepsItsLifetime(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	keys := "POST /clusters/" + slug + "/keys"
	inAMonth := time.Now().Add(30 * 24 * time.Hour)
	for _, expires := range []*time.Time{nil, &inAMonth} {
		request := m{"name": "app", "scopes": []string{"produce"}}
		if expires != nil {
			request["expires_at"] = expires
		}
		rotate := func(id string) adminReply {
			reply := op.want(201, keys+"/"+id+"/rotate", nil)
			got := decode[struct {
				ExpiresAt *time.Time `json:"expires_at"`
			}](t, reply.body).ExpiresAt
			if (got == nil) != (expires == nil) || got != nil && got.Sub(*expires).Abs() > time.Hour {
				t.Errorf("the new key expires at %v, want about %v", got, expires)
			}
			return reply
		}
		original := op.want(201, keys, request).text("id")
		rotate(rotate(original).text("id"))
		rotate(original)
		rotate(original)
	}
}

func TestRemovingAMemberNamesTheirWebhooks(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	cluster := "/clusters/" + slug
	hook := func(path string) m { return m{"url": "https://hooks.test/" + path, "events": []string{"key.expiring"}} }
	op.newMember(slug, "admin") // the last admin cannot be removed
	email, member := op.newMember(slug, "admin")
	op.want(201, "POST "+cluster+"/webhooks", hook("others"))
	changed := op.want(201, "POST "+cluster+"/webhooks", hook("old")).text("id")
	member.want(200, "PATCH /api/console/webhooks/"+changed, hook("changed"))
	secret := member.want(201, "POST /api/console/keys", m{"name": "hooks", "scopes": []string{"webhooks"}}).text("key")
	op.with(key(secret)).want(201, "POST /api/console/webhooks", hook("by-key"))

	remove := "DELETE " + cluster + "/members/" + email
	op.scoped("users").want(403, remove+"?disable_webhooks=true", nil)
	op.want(200, remove, nil).has(`{"webhooks":[{"url":"https://hooks.test/changed"},{"url":"https://hooks.test/by-key"}]}`)
	op.get(cluster + "/webhooks").has(`{"items":[{"active":true},{"active":true},{"active":true}]}`)
	op.want(404, "PATCH "+cluster+"/members/"+email, m{"roles": []string{"admin"}})

	op.want(200, "POST "+cluster+"/members", m{"email": email, "role": "admin"})
	op.want(200, remove+"?disable_webhooks=true", nil)
	op.get(cluster + "/webhooks").has(`{"items":[{"active":true},{"active":false},{"active":false}]}`)
}
