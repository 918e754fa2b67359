package main

import (
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

// members is config for a file without a slug that has these members.
func (c *cli) members(list string) *cli { return c.config("clusters: [{members: [" + list + "]}]") }

// invite applies standard input, which must invite one person, and returns the token of the link.
func (c *cli) invite() string {
	c.t.Helper()
	path := c.secretsFile()
	c.ok("apply", "-f", "-", "--yes", "--secrets-file", path)
	text, err := os.ReadFile(path)
	if err != nil {
		c.t.Fatal(err)
	}
	var saved struct{ Secret string }
	if err := json.Unmarshal(text, &saved); err != nil {
		c.t.Fatal(err)
	}
	return saved.Secret[strings.LastIndexAny(saved.Secret, "#=")+1:]
}

// accept uses an invitation, and returns the status.
func (c *cli) accept(token string) int {
	c.t.Helper()
	url := stack.Shared(c.t).Up.Credentials.GatewayURL + "/auth/invite"
	body := strings.NewReader(`{"token": "` + token + `", "password": "a long and unusual phrase"}`)
	req, err := http.NewRequestWithContext(c.t.Context(), http.MethodPost, url, body)
	if err != nil {
		c.t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		c.t.Fatal(err)
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

func TestAFileWithoutASlugFitsEveryCluster(t *testing.T) {
	t.Parallel()
	const file = "exact: true\nclusters: [{queues: [{name: mail, retryLimit: 7}], ignore_unlisted: [keys]}]"
	op := newCLI(t)
	for _, team := range []*cli{op, newCLI(t)} {
		team.asTenant("--scopes", "admin,keys").with(file).converges()
		team.prints("retryLimit 7", "queues", "get", "mail")
	}
	op.with(file).fails("slug: missing; add it, pass --cluster SLUG", "diff", "-f", "-")
	op.with(file).prints("No changes.", "diff", "-f", "-", "--cluster", op.cluster)

	ci := op.asTenant("--scopes", "admin,keys")
	ci.with("clusters: [{slug: demo, queues: []}]").fails("which an entry without a slug describes", "diff", "-f", "-")
	ci.config("clusters: [{queues: [{name: a}]}, {slug: $, queues: [{name: a}]}]").fails("defined twice", "diff", "-f", "-")
}

func TestApplyInvitesMembersAndRemovesNone(t *testing.T) {
	t.Parallel()
	op := newCLI(t)
	ci := op.asTenant("--scopes", "keys,members,read")
	ann := ci.members("{email: Ann@$.example.com, role: viewer}")
	ann.exits(exitDiffers, "diff -f -", "+ member "+op.cluster+"/ann@", "Needs consent: gives this person access")
	ann.fails("pass --secrets-file", "apply", "-f", "-", "--yes")
	token := ann.invite()
	ann.prints("No changes.", "apply", "-f", "-") // the pending invitation stays valid
	if status := op.accept(token); status != http.StatusOK {
		t.Fatalf("accepting the invitation: status %d", status)
	}
	ann.prints("No changes.", "diff", "-f", "-")

	promoted := ci.members("{email: ann@$.example.com, role: [producer, consumer]}")
	promoted.fails("changes role", "apply", "-f", "-")
	promoted.converges("--yes")
	op.prints(op.cluster+":consumer,"+op.cluster+":producer", "users", "list", "--tenant", op.cluster)

	nobody := ci.members("")
	nobody.exits(exitDiffers, "diff -f -", "? member "+op.cluster+"/ann@")
	nobody.fails("cannot reconcile member", "apply", "-f", "-", "--yes")
	nobody.prints("No changes.", "apply", "-f", "-", "--skip", "members")
	ci.with("clusters: [{members: [], ignore_unlisted: [members]}]").prints("No changes.", "apply", "-f", "-")
	ci.with("exact: true\nclusters: [{ignore_unlisted: [keys]}]").prints("No changes.", "apply", "-f", "-")
	promoted.prints("No changes.", "diff", "-f", "-", "--exit-code=false")
}

func TestMembersNeedTheirOwnScope(t *testing.T) {
	t.Parallel()
	op := newCLI(t)
	admin := op.asTenant("--scopes", "admin,keys")
	file := admin.members("{email: ann@$.example.com, role: admin}")
	file.exits(1, "diff -f -", "needs the scope members", "--skip members")
	file.prints("No changes.", "diff", "-f", "-", "--skip", "members")
	admin.fails("yours lacks the scope members", "keys", "create", op.cluster, "more", "--scopes", "members")
	op.fails("cannot be combined with the scope members",
		"keys", "create", op.cluster, "x", "--scopes", "members,produce", "--only-produce", "a")

	op.config("clusters: [{slug: $, members: [{email: ann@$.example.com, role: admin}]}]").converges("--yes")
	admin.members("{email: ann, role: admin}").fails("want one email address", "diff", "-f", "-")
	admin.members("{email: a@b.example, role: owner}").fails("role:", "diff", "-f", "-")
}

func TestAnInvitationEndsWithTheKeyThatSentIt(t *testing.T) {
	t.Parallel()
	op := newCLI(t)
	token := op.asTenant("--scopes", "keys,members").members("{email: ann@$.example.com, role: admin}").invite()
	op.ok("keys", "revoke", op.cluster, op.keysNamed("ci")[0].PublicID, "--yes")
	if status := op.accept(token); status != http.StatusNotFound {
		t.Errorf("accepting the invitation of a revoked key: status %d", status)
	}
}

// Whoever has the key may have chosen the account's password, so the account must get no right beyond the key's cluster.
func TestAnAccountThatAKeyInvitedGainsNoOtherCluster(t *testing.T) {
	t.Parallel()
	op := newCLI(t)
	token := op.asTenant("--scopes", "keys,members").members("{email: ann@$.example.com, role: admin}").invite()
	if status := op.accept(token); status != http.StatusOK {
		t.Fatalf("accepting the invitation: status %d", status)
	}
	other := op.cluster + "-prod"
	op.ok("clusters", "create", other, "--tenant", op.cluster, "--plan", "pro")
	op.fails("may know this account's password", "users", "grant", "ann@"+op.cluster+".example.com", other, "admin")
}

func TestAKeyCannotDemoteAnOwner(t *testing.T) {
	t.Parallel()
	op := newCLI(t)
	boss := "boss@" + op.cluster + ".example.com"
	for _, email := range []string{boss, "other@" + op.cluster + ".example.com"} {
		op.ok("users", "create", email, "--tenant", op.cluster)
		op.ok("users", "grant", email, op.cluster, "admin")
	}
	op.ok("owners", "add", boss, op.cluster)
	ci := op.asTenant("--scopes", "keys,members")
	ci.with("clusters: [{ignore_unlisted: [members], members: [{email: "+boss+", role: viewer}]}]").
		fails("an owner is an admin of every cluster", "apply", "-f", "-", "--yes")
	api, err := ci.app(nil, nil, nil).adminOrTenant()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := api.Invite(t.Context(), "", wire.InviteCreate{Email: boss, Role: "viewer"}); err == nil {
		t.Error("an invitation demotes an owner who cannot log in yet")
	}
	op.prints(boss, "owners", "list", op.cluster)
}

func TestANewPlanWithoutFeaturesIsWarnedOf(t *testing.T) {
	t.Parallel()
	c := operatorCLI(t)
	for fields, warned := range map[string]bool{"": true, ", features: {}": false, ", features: {kv: true}": false} {
		for _, command := range [][]string{{"diff", "-f", "-"}, {"plans", "diff", "-f", "-"}} {
			_, stderr, _ := c.config("plans: [{code: $" + fields + "}]").run(command...)
			if contains(stderr, "has no features") != warned {
				t.Errorf("%v with %q: %s", command, fields, stderr)
			}
		}
	}
}
