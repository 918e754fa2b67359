package control

import (
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/queengate/queengate/internal/settings/parse"
)

var actorKinds = []string{"user", "api_key", "token", "control_plane", "system"}

// filterAuditCluster applies the parameter cluster, which is a slug or an id. A slug that is no longer in use means the last cluster
// that had it. In the console, only the tenant's own clusters count.
func filterAuditCluster(c *call, l *listing) {
	ref := c.query.Get("cluster")
	if ref == "" {
		return
	}
	visible := "true"
	if c.console {
		visible = "tenant_id = " + l.arg(c.tenant)
	}
	l.where(`cluster_id = coalesce((SELECT id FROM queengate.clusters WHERE slug = ? AND `+visible+`),
		(SELECT cluster_id FROM queengate.operations WHERE action = 'cluster_deleted' AND target = `+l.arg(strings.ToLower(ref))+
		` AND `+visible+` ORDER BY at DESC LIMIT 1), `+l.arg(asID(ref))+`)`, strings.ToLower(ref))
}

// filterActor applies the parameter actor. A kind, an id or a whole name selects only that actor, and other text is a part of a name.
func filterActor(c *call, l *listing) error {
	actor := c.query.Get("actor")
	switch {
	case actor == "":
		return nil
	case slices.Contains(actorKinds, actor):
		l.where("actor = ?", actor)
		return nil
	case utf8.RuneCountInString(actor) > maxSearchLength:
		return badField("actor", "expected at most %d characters", maxSearchLength)
	}
	matches := func(l *listing, name string) string {
		folded, fold := l.foldCase(actor)
		stored := "(SELECT queengate.stored_email(" + l.arg(actor) + ", " + l.arg(parse.OptionalEmail(actor)) + "))"
		return "(" + fold(name) + " = " + folded + " OR " + name + " = " + stored + ")"
	}
	ids, err := findActors(c, matches)
	known := len(ids) > 0
	if err == nil && !known {
		known, err = hasStoredActor(c, matches)
	}
	if err == nil && !known {
		matches = func(l *listing, name string) string { return l.contains(name, actor) }
		ids, err = findActors(c, matches)
	}
	l.where("actor_id = ANY (?) OR stored_name IS NOT NULL AND "+matches(l, "stored_name"), append(ids, actor, strings.ToLower(actor)))
	return err
}

// nameCondition returns SQL that tests the column name, and adds its arguments to l.
type nameCondition func(l *listing, name string) string

// findActors returns the ids of the matching users and keys whose names the caller may see.
func findActors(c *call, matches nameCondition) ([]string, error) {
	l := listing{args: []any{c.caller.has(scopeAudit), c.tenant}}
	condition := "CASE WHEN $1 OR $2 = ANY (tenants) THEN " + matches(&l, "name") + " END"
	return value[[]string](c, "actor", "SELECT ARRAY(SELECT id::text FROM "+actors+" WHERE "+condition+")", l.args...)
}

// hasStoredActor looks among the names that are stored with queue operations. A token's subject has no other record.
func hasStoredActor(c *call, matches nameCondition) (bool, error) {
	var l listing
	condition := matches(&l, "actor_name")
	if c.console {
		condition += " AND tenant_id = " + l.arg(c.tenant)
	}
	return value[bool](c, "actor", "SELECT EXISTS (SELECT FROM queengate.data_operations WHERE "+condition+")", l.args...)
}
