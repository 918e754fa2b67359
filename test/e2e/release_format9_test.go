//go:build compat

package e2e

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

// Version 9 also has the spool's file "ahead", which package broker/spool tests with a spool of 0.9.0.

func TestReleasedDedupIndexAndCompactTopicsAreKept(t *testing.T) {
	forReleases(t, 9, func(t *testing.T, rel release) {
		s := startReleasedCells(t, rel)
		c := s.newMovable(t)
		c.pushThousands(c.api, 0, 6, "queued")
		c.awaitDedupIndex("local", 4095)
		k := newKafkaCluster(t, c.cluster)
		k.wantCode("create", k.tryCreate(k.client, "table", 1, "cleanup.policy", "compact"), nil)
		k.fill("table", 0, 3)
		k.client.Close()
		check := func(c *movable) {
			c.pushThousands(c.api, 0, 6, "duplicate")
			c.pushThousands(c.api, 6, 7, "queued")
			c.api.get("/api/v1/resources/queues/table").has(`{"options":{"cleanupPolicy":"compact"}}`)
			c.api.want(409, "POST /api/v1/configure", m{"queue": "table", "options": m{"maxWaitTimeSeconds": 1}})
			end := newKafkaCluster(t, c.cluster).offsetAt("table", -1)
			if end != 3 {
				t.Errorf("the topic ends at %d, want 3", end)
			}
		}
		check(s.exportToToday(rel, c))

		s.upgrade()
		check(s.open(t, c.slug))
	})
}

// Today's gateway must decrypt the client secret, find the linked identities and keep the sessions and the requirement.
func TestReleasedTenantProvidersAreKept(t *testing.T) {
	forReleases(t, 9, func(t *testing.T, rel release) {
		addr := testkit.FreeAddr(t)
		s, upgrade := upgradable(t, rel, ssoSettings(addr, nil), "--http", addr)
		acme := s.asOperator(t).newSSOTenant(newRogueProvider(t))
		linked, member := acme.newLinkedMember()
		unlinked, _ := acme.op.newMember(acme.slug, "viewer")
		acme.require()
		checkSettings := recordResponses(t, acme.op, "/tenants/"+acme.slug+"/sso")

		upgrade()
		checkSettings()
		member.get("/auth/me").has(`{"sso_session": true}`)
		acme.visitor().signOn("", m{"sub": linked}).get("/auth/me").has(`{"email": %q}`, linked)
		refused := acme.op.anonymous().do("POST /auth/login", m{"email": unlinked, "password": memberPassword})
		refused.shows(t, 403, "requires its own single sign-on")
	})
}
