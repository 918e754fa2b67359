package e2e

import (
	"fmt"
	"slices"
	"testing"
)

func TestAdminPagingReturnsEveryRowOnce(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	for i := range 5 {
		op.want(201, "POST /clusters", m{"tenant": slug, "slug": fmt.Sprintf("%s-%d", slug, i)})
	}
	// Keys from one transaction have the same creation time.
	op.exec(t, `SELECT queengate.issue_api_key(id, 'k', sha256((slug || n)::bytea), NULL, '{read}')
		FROM queengate.clusters, generate_series(1, 6) n WHERE slug = $1`, slug)
	for path, count := range map[string]int{
		"/clusters?tenant=" + slug:                     6,
		"/clusters?plan=free&q=" + slug + "-":          5,
		"/clusters?q=%25":                              0,
		"/clusters?tenant=none":                        0,
		"/clusters/" + slug + "/keys?status=active":    7,
		"/audit?action=cluster_created&tenant=" + slug: 6,
	} {
		page := op.get(path + "&limit=2")
		ids := page.column("id")
		for page.text("next") != "" && len(ids) <= count {
			page = op.get(path + "&limit=2&after=" + page.text("next"))
			ids = append(ids, page.column("id")...)
		}
		if all := op.get(path).column("id"); len(all) != count || !slices.Equal(ids, all) {
			t.Errorf("%s: pages give %v, one page gives %v, want %d rows", path, ids, all, count)
		}
	}
}

func TestAdminIfMatch(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	after := func(r adminReply) adminClient { return op.with(header("If-Match", r.header.Get("ETag"))) }

	plan, read := op.want(201, "POST /plans", m{"code": slug}), op.get("/clusters/"+slug)
	written := after(read).want(200, "PUT /clusters/"+slug+"/plan", m{"plan": slug})
	after(read).want(412, "DELETE /clusters/"+slug, nil)
	after(written).want(200, "PUT /clusters/"+slug+"/mode", `{"req":"off"}`)

	plan = after(plan).want(200, "PATCH /plans/"+slug, `{"name":"A new cluster is no edit"}`)
	op.exec(t, `SELECT queengate.set_plan($1, '{"max_queues":1}')`, slug)
	after(plan).want(412, "PATCH /plans/"+slug, `{"name":"An edit in SQL is"}`)
}
