package main

import (
	"regexp"
	"testing"
)

func TestAnAPIKeyLooksUpItsOwnRefusals(t *testing.T) {
	t.Parallel()
	op := newCLI(t)
	key := func(owner *cli, flags ...string) *cli {
		c := offlineCLI(t)
		c.env["QUEENCTL_URL"] = decode[statusReport](owner, "status").URL
		c.env["QUEENCTL_KEY"] = owner.ok(append([]string{"keys", "create", owner.cluster, "app"}, flags...)...)
		return c
	}
	producer := key(op, "--scopes", "produce", "--only-produce", "mail")
	_, refusal, _ := producer.run("push", "orders", "1")
	id := regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`).FindString(refusal)
	if id == "" {
		t.Fatalf("no request id in: %s", refusal)
	}
	producer.prints("forbidden", "refusal", id)
	producer.fails("403", "refusals", "list")
	key(op, "--scopes", "produce").fails("this request had another credential", "refusal", id)
	key(op, "--scopes", "read", "--only-produce", "orders").fails("this request had another credential", "refusal", id)

	reader := key(op, "--scopes", "read")
	reader.prints("forbidden", "refusal", id)
	reader.prints(id, "refusals", "list")
	key(newCLI(t), "--scopes", "read").fails("404", "refusal", id)
}
