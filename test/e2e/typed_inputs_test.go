package e2e

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

func TestAStaleKVWriterNeverWins(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{}`)
	const put = `PUT /kv/n/k {"value":"stale","forever":true}`
	c.expect(t, `PUT /kv/n/k {"value":"first","forever":true}`, 200, `"applied":true`)
	c.expect(t, `PUT /kv/n/k {"value":"newer","forever":true}`, 200, `"applied":true`)
	remove := kvOp("delete", "k")
	for name, value := range map[string]string{"If-Match": `"1"`, "If-None-Match": "*", "If-Unmodified-Since": "Sat, 01 Jan 2000 00:00:00 GMT"} {
		for _, request := range []string{put, "DELETE /kv/n/k", "POST /kv [" + remove + "]", `POST /transaction {"kv":[` + remove + `]}`} {
			c.expect(t, request, 400, "expect", header(name, value))
		}
	}
	for _, op := range []string{kvOp("delete", "k", `"version":1`), kvPut("k", `"stale"`, `"version":1`)} {
		c.expect(t, "POST /kv ["+op+"]", 400, "expect")
		c.expect(t, `POST /transaction {"kv":[`+op+`]}`, 400, "expect")
	}
	c.expect(t, "POST /kv?expect=1 ["+remove+"]", 400, "expect")
	c.expect(t, "GET /kv/n/k", 200, `"newer"`, header("If-None-Match", `"1"`))
	c.expect(t, `POST /kv [{"op":"delete","NS":"n","key":"k","Expect":0,"value":null}]`, 200, `"applied":false`)
}

func TestEveryStoredKVKeyHasAPath(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{}`)
	for written, key := range map[string]string{`a\tb`: "a\tb", `a\r\nb`: "a\r\nb", `a\u0000b`: "a\x00b", `/a//../b?#%`: "/a//../b?#%"} {
		c.expect(t, "POST /kv ["+kvPut(written, "7")+"]", 200, `"applied":true`)
		c.expect(t, "GET /kv/n/"+url.PathEscape(key), 200, `"value":7`)
		c.expect(t, "DELETE /kv/n/"+url.PathEscape(key), 200, `"applied":true`)
	}
}

func TestFiltersTakeNamesInAnyCase(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	other, _ := op.newTenant()
	created := op.want(201, "POST /clusters/"+slug+"/keys", m{"name": "Checkout", "scopes": []string{"read"}})
	op.with(key(created.text("key"))).want(200, "GET /api/v1/resources/queues", nil)

	found := func(path, part string) bool { return strings.Contains(string(op.get(path).body), part) }
	for _, ref := range []string{"checkout", strings.ToUpper(created.text("id")), strings.ToUpper(created.text("public_id"))} {
		testkit.Eventually(t, time.Minute, "the usage of "+ref, func() bool { return found("/usage?cluster="+slug+"&key="+ref, `"requests":1`) })
	}
	for _, query := range []string{"key=nobody", "key=", "key=checkout&tenant=" + other} {
		op.want(404, "GET /usage?"+query, nil)
	}
	upper := strings.ToUpper(slug)
	for _, path := range []string{"/audit?tenant=" + upper, "/audit?action=CLUSTER_CREATED&cluster=" + upper, "/clusters?cell=LOCAL&tenant=" + upper} {
		if !found(path, slug) {
			t.Errorf("%s found nothing", path)
		}
	}
}

func TestRetentionPreviewDeletesNothing(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := shared(t).newCluster(t, `{}`)
	c.push(t, items("q", "a", "t", 3))
	const preview = "/resources/queues/q/retention-preview?retentionSeconds=1"
	testkit.Eventually(t, time.Minute, "the messages to be a second old", func() bool {
		return strings.TrimSpace(string(c.call(t, "GET", "/api/v1"+preview+"&retentionEnabled=true", nil).body)) == `{"messages":3,"unfinished":3,"partial":false}`
	})
	c.expect(t, "GET "+preview, 200, `"messages":0`)
	c.expect(t, "GET "+preview+"&retentionEnabled=true&retentionSinkHold=archive", 200, `"messages":0`)
	c.expect(t, "GET "+preview+"&retention=1", 400, "invalid_request")
	c.expect(t, "GET /resources/queues/none/retention-preview", 404, "not_found")
	c.expect(t, "GET /pop/queue/q", 200, `"t-0"`)
}

func TestAdminAPIReadsWhatWasMeant(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	tenant := "/tenants/" + slug

	op.want(200, "PATCH "+tenant, `{"time_zone":"europe/berlin"}`).has(`{"time_zone":"Europe/Berlin"}`)
	for _, zone := range []string{"CET", "eet", "WET", "MET", "localtime"} {
		op.want(400, "PATCH "+tenant, m{"time_zone": zone}).has(`{"field":"time_zone"}`)
	}
	op.want(200, "PATCH "+tenant, `{"time_zone":"UTC"}`)
	if zones := string(op.want(200, "GET /time-zones?limit=1000", nil).body); !strings.Contains(zones, `"Asia/Kolkata"`) || strings.Contains(zones, `"CET"`) {
		t.Errorf("want cities and no abbreviations with summer time: %.200s", zones)
	}

	op.with(header("If-None-Match", "*")).want(400, "PATCH "+tenant, `{"name":"x"}`).has(`{"field":"If-None-Match"}`)
	op.with(header("If-None-Match", `"old"`)).want(200, "GET "+tenant, nil)

	op.want(200, "PATCH /clusters/"+slug, `{"spread":2.0}`).has(`{"spread":2}`)
	op.want(400, "PATCH /clusters/"+slug, `{"spread":2.5}`).has(`{"field":"spread"}`)
	op.want(201, "POST /clusters/"+slug+"/invites", `{"email":"`+slug+`@example.com","role":"viewer","ttl":86400.0}`)
}
