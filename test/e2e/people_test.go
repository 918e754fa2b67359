package e2e

import (
	"bytes"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

const ownPeople = "/api/console/people"

// team is a tenant with two clusters, an owner, and a colleague who is an admin of both.
type team struct {
	op, owner, colleague             adminClient
	prod, staging, ownerEmail, email string
}

func newTeam(t *testing.T) (x team) {
	t.Parallel()
	x.op = shared(t).asOperator(t)
	x.prod, _ = x.op.newTenant()
	x.staging = x.prod + "-staging"
	x.op.want(201, "POST /clusters", m{"tenant": x.prod, "slug": x.staging})
	x.ownerEmail, x.owner = x.op.newMember(x.prod, "admin")
	x.op.want(201, "POST /tenants/"+x.prod+"/owners", m{"email": x.ownerEmail})
	x.email, x.colleague = x.op.newMember(x.prod, "admin")
	x.op.want(200, "POST /clusters/"+x.staging+"/members", m{"email": x.email, "role": "admin"})
	return x
}

func (a adminClient) inCluster(slug string) adminClient {
	return a.with(header(wire.HeaderActCluster, slug))
}

// ownKey creates an API key as a member, and returns a client that uses it.
func (a adminClient) ownKey(cluster string) adminClient {
	return a.anonymous().with(key(a.inCluster(cluster).want(201, "POST /api/console/keys", `{"name":"k","scopes":["read","keys"]}`).text("key")))
}

func TestPeopleOfAnotherTenantAppearOnlyAsInvitations(t *testing.T) {
	testkit.SkipIfShort(t)
	x := newTeam(t)
	other, _ := x.op.newTenant()
	email, outsider := x.op.newMember(other, "admin")
	invited := uniqueSlug() + "@example.com"
	othersLink := outsider.invite(invited)
	for _, address := range []string{email, invited} {
		links := []string{x.owner.inCluster(x.prod).invite(address), x.owner.inCluster(x.staging).invite(address)}
		x.owner.get(ownPeople + "/" + address).has(`{"last_login_at":null,"clusters":[{"roles":[],"invite":{"role":"viewer"}},{"roles":[]}]}`)
		x.owner.want(200, "DELETE "+ownPeople+"/"+address+"?revoke_keys=true", nil)
		for _, link := range links {
			x.op.useLink(404, "invite", link)
		}
	}
	outsider.get("/api/console/members")
	x.op.useLink(200, "invite", othersLink)
}

func TestPeopleOfOtherClustersAreHiddenFromAdmins(t *testing.T) {
	testkit.SkipIfShort(t)
	x := newTeam(t)
	hidden, _ := x.op.newMember(x.prod, "viewer")
	x.owner.inCluster(x.prod).invite("invited-" + hidden)
	x.owner.ownKey(x.prod)
	admin := x.colleague.inCluster(x.staging)
	admin.want(404, "GET "+ownPeople+"/"+hidden, nil)
	admin.get(ownPeople + "?q=" + hidden).has(`{"items":[]}`)
	owner := admin.get(ownPeople+"/"+x.ownerEmail).has(`{"clusters":[{"slug":%q,"key_count":0}]}`, x.staging)
	if bytes.Contains(owner.body, []byte("billing")) || bytes.Contains(owner.body, []byte("owner_since")) {
		t.Errorf("an admin sees fields that are for owners: %s", owner.body)
	}
}
