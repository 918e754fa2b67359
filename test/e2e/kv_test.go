package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

// kvCluster sends key-value requests through the gateway.
type kvCluster struct {
	*cluster
	t *testing.T
}

func newKVCluster(t *testing.T, overrides string) kvCluster {
	t.Helper()
	return kvCluster{shared(t).newCluster(t, overrides), t}
}

func (c kvCluster) want(status int, request string, body any, opts ...callOption) adminReply {
	c.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	r := c.call(c.t, method, "/api/v1"+path, body, opts...)
	if r.status != status {
		c.t.Fatalf("%s %.200v: %d %.500s, want %d", request, body, r.status, r.body, status)
	}
	return adminReply{r, c.t}
}

// kvOp returns an operation in namespace n with further members.
func kvOp(op, key string, members ...string) string {
	return "{" + strings.Join(append(members, fmt.Sprintf(`"op":%q,"ns":"n","key":"%s"`, op, key)), ",") + "}"
}

func kvPut(key, value string, members ...string) string {
	return kvOp("put", key, append(members, `"value":`+value, kvHour)...)
}

const kvHour = `"ttlSeconds":3600`

func (c kvCluster) batch(ops ...string) adminReply {
	c.t.Helper()
	return c.want(200, "POST /kv", `{"operations":[`+strings.Join(ops, ",")+`]}`)
}

// gives runs one operation, checks members of its result and returns its version.
func (c kvCluster) gives(op, members string, args ...any) int {
	c.t.Helper()
	r := c.batch(op).has(`{"results":[{`+members+`}]}`, args...)
	return decode[struct{ Results []struct{ Version int } }](c.t, r.body).Results[0].Version
}

func (c kvCluster) expireAll() {
	c.exec(c.t, `UPDATE queen.kv SET expires_at = now(), sweep_at = now()
		WHERE expires_at IS NOT NULL AND tenant_id = (SELECT broker_tenant_uuid FROM queengate.clusters WHERE id = $1::uuid)`, c.id)
}

func TestKVConditions(t *testing.T) {
	t.Parallel()
	c := newKVCluster(t, "")
	expect := func(version int) string { return fmt.Sprintf(`"expect":%d`, version) }
	const absent, lost = `"applied":false,"reason":"absent","value":null,"version":0`, `"applied":false,"reason":%q,"value":"a","version":%d`
	c.batch().has(`{"results":[]}`)
	c.gives(kvPut("k", "1", expect(7)), absent)
	c.gives(kvOp("delete", "k"), absent)
	c.gives(kvOp("delete", "k", expect(0)), `"applied":true,"value":null,"version":0`)
	v := c.gives(kvOp("putIfAbsent", "k", `"value":"a"`, kvHour), `"index":0,"op":"putIfAbsent","key":"k","applied":true,"value":"a"`)
	c.gives(kvOp("putIfAbsent", "k", `"value":"b"`, kvHour), lost, "exists", v)
	c.gives(kvOp("delete", "k", expect(0)), lost, "exists", v)
	c.gives(kvOp("check", "k", expect(v+1)), lost, "version", v)
	c.gives(kvOp("incr", "k", `"delta":1`, kvHour), lost, "type", v)
	c.gives(kvOp("check", "k", expect(v)), `"applied":true,"version":%d`, v)
	c.batch(kvPut("other", "1"), kvPut("k", "1", expect(0), `"required":true`)).
		has(`{"ok":false,"reason":"kv_precondition","failedIndex":1,"kvReason":"exists","value":"a","version":%d}`, v)
	c.gives(kvOp("get", "other"), `"found":false`)

	updated := c.gives(kvPut("k", "null", expect(v)), `"applied":true`)
	c.gives(kvOp("get", "k"), `"found":true,"value":null`)
	c.gives(kvOp("delete", "k"), `"applied":true,"version":%d`, updated)
	recreated := c.gives(kvPut("k", `"text"`), `"applied":true`)
	c.expireAll()
	c.gives(kvOp("incr", "k", `"delta":2,"max":1`, kvHour), `"reason":"limit","value":0,"version":0`)
	counter := c.gives(kvOp("incr", "k", `"delta":0.1,"forever":true`), `"value":0.1`)
	c.gives(kvOp("incr", "k", `"delta":0.2,"max":0.3`, kvHour), `"applied":true,"value":0.3`)
	c.gives(kvOp("incr", "k", `"delta":-1,"min":0`, kvHour), `"reason":"limit","value":0.3`)
	c.gives(kvOp("get", "k"), `"expiresAt":null`)
	if v >= updated || updated >= recreated || recreated >= counter {
		t.Errorf("versions %d, %d, %d, %d do not rise", v, updated, recreated, counter)
	}
}

func TestKVPathRoutesKeepValuesExactly(t *testing.T) {
	t.Parallel()
	c := newKVCluster(t, "")
	for _, value := range []string{`"\u0000<é>"`, `1e999999`, `{"b": 1.10,"b":12345678901234567890123}`, strings.Repeat("[", 61) + strings.Repeat("]", 61)} {
		put := c.want(200, "PUT /kv/n/a/b%20c", `{"forever":true,"value":`+value+`}`)
		got := c.want(200, "GET /kv/n/a%2Fb%20c", nil)
		etag := fmt.Sprintf(`"%d"`, decode[struct{ Version int }](t, put.body).Version)
		if !strings.Contains(string(got.body), `"value":`+value+`,`) || got.header.Get("ETag") != etag {
			t.Errorf("stored %s as %s, read %s as %s", value, etag, got.body, got.header.Get("ETag"))
		}
	}
	for _, method := range []string{"GET", "PUT", "DELETE"} {
		c.want(400, method+" /kv/n/a?expect=1", nil).has(`{"code":"kv_bad_request","reason":"kv_no_query_string"}`)
	}
	c.want(200, "DELETE /kv/n/a/b%20c", `{"expect":0}`).has(`{"applied":false}`)
	c.want(200, "DELETE /kv/n/a/b%20c", nil).has(`{"applied":true}`)
	c.want(200, "GET /kv/n/a/b%20c", nil).has(`{"found":false,"key":"a/b c"}`)
}

func TestKVLists(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := newKVCluster(t, "")
	c.batch(kvOp("getMany", "", `"keys":["z","%b","y","%B"]`), kvPut("%b", "1"), kvPut("%B", "2"), kvPut(`%\u0000`, "3"), kvPut("a", "4")).
		has(`{"results":[{"rows":[{"value":2},{"value":1}],"missing":["z","y"],"truncated":false},{"index":1},{"index":2},{"index":3},{"index":4}]}`)
	c.gives(kvOp("getMany", "", `"keys":[]`), `"rows":[],"missing":[]`)
	c.gives(kvOp("getPrefix", "", `"prefix":"%","limit":2`), `"rows":[{"value":3},{"value":2}],"truncated":true,"nextAfter":"%%B"`)
	c.gives(kvOp("getPrefix", "", `"prefix":"%","limit":1e30,"after":"%B"`), `"rows":[{"value":1}],"truncated":false,"nextAfter":null`)
	c.want(200, "GET /resources/kv/namespaces", nil).has(`{"namespaces":[{"namespace":"n","keys":4}]}`)
	c.expireAll()
	c.want(200, "POST /resources/kv/list", `{"namespace":"n"}`).has(`{"rows":[],"bytes":0}`)

	var ops []string
	for i := range 70 {
		ops = append(ops, kvPut(fmt.Sprintf("big%02d", i), `"`+strings.Repeat("x", 64<<10-2)+`"`))
	}
	c.batch(ops...)
	c.gives(kvOp("getPrefix", "", `"prefix":"big"`), `"truncated":true,"nextAfter":"big63"`)
	c.gives(kvOp("getPrefix", "", `"prefix":"big","keysOnly":true`), `"truncated":false`)
	listed := 0
	for _, err := range c.sdk(t, c.full).KV("n").List(t.Context(), "") {
		if listed++; err != nil {
			t.Fatal(err)
		}
	}
	if listed != 70 {
		t.Errorf("the client listed %d of 70 keys", listed)
	}
}

func TestKVRolesAndIsolation(t *testing.T) {
	t.Parallel()
	c := newKVCluster(t, "")
	for name, k := range map[string]string{"produce": c.produce, "consume": c.consume, "admin": c.admin, "read": c.read} {
		for _, tt := range []struct{ request, body, allowed string }{
			{"GET /kv/n/k", "", "produce consume admin read"},
			{"POST /resources/kv/list", `{"namespace":"n"}`, "produce consume admin read"},
			{"POST /kv", "[" + kvOp("check", "k", `"expect":0,"required":true`) + "]", "produce consume admin read"},
			{"POST /kv", "[" + kvOp("get", "k") + "," + kvPut("k", "1") + "]", "produce"},
			{"PUT /kv/n/k", `{"value":1,"forever":true,"expect":0}`, "produce"},
			{"POST /locks", `[{"op":"acquire","name":"secret","ttlSeconds":60}]`, "produce"},
			{"POST /transaction", `{"operations":[],"kv":[` + kvOp("get", "k") + `]}`, "produce"},
			{"POST /kv", "[" + kvOp("delete", "k") + "]", "produce admin"},
			{"DELETE /kv/n/k", "", "produce admin"},
		} {
			c.batch(kvPut("k", `"secret"`))
			if !slices.Contains(strings.Fields(tt.allowed), name) {
				c.want(403, tt.request, tt.body, key(k)).has(`{"code":"forbidden"}`)
				continue
			}
			r := c.want(200, tt.request, tt.body, key(k))
			if strings.Contains(string(r.body), "secret") != (name == "produce" || name == "consume") {
				t.Errorf("%s with scope %s: %s", tt.request, name, r.body)
			}
		}
	}
	c.batch(kvPut("k", "1"))
	other := newKVCluster(t, "")
	other.gives(kvOp("delete", "k"), `"reason":"absent"`)
	other.gives(kvOp("getPrefix", "", `"prefix":"k"`), `"rows":[]`)
	other.want(200, "GET /resources/kv/namespaces", nil).has(`{"namespaces":[]}`)
}

func TestKVPlanLimits(t *testing.T) {
	t.Parallel()
	c := newKVCluster(t, `{"kv_max_rows":2,"kv_max_bytes":100}`)
	c.batch(kvPut("a", "1"), kvPut("b", "1"))
	const full = `{"code":"kv_quota_exceeded","limit":{"name":%q}}`
	rider := `{"operations":[{"type":"push","queue":"q"}],"kv":[` + kvPut("c", "1") + `]}`
	c.want(403, "POST /kv", "["+kvPut("c", "1")+"]").has(full, "kv_rows")
	c.want(403, "POST /locks", `[{"op":"acquire","name":"l","ttlSeconds":1}]`).has(full, "kv_rows")
	c.want(403, "POST /transaction", rider).has(full, "kv_rows")
	c.want(403, "POST /kv", "["+kvPut("a", strings.Repeat("1", 96))+"]").has(full, "kv_bytes")
	c.batch(kvPut("d", strings.Repeat("1", 95)), kvOp("delete", "a"))
	c.expireAll()
	c.want(200, "POST /transaction", rider).has(`{"success":true}`)
	if got := c.pop(t, "q", "batch=9").Messages; len(got) != 1 {
		t.Errorf("one committed transaction pushed %d messages", len(got))
	}

	c = newKVCluster(t, `{"kv_reads_per_sec":0.001,"kv_reads_burst":1,"kv_writes_per_sec":0.001,"kv_writes_burst":2}`)
	c.batch(kvPut("a", "1"), kvPut("b", "1"))
	c.want(429, "POST /transaction", rider).has(`{"limit":{"name":"kv_writes"}}`)
	c.want(200, "GET /kv/n/a", nil)
	c.want(429, "GET /kv/n/a", nil).has(`{"limit":{"name":"kv_reads"}}`)
}

func TestUnsupportedQueen2OptionsAreNamed(t *testing.T) {
	t.Parallel()
	c := newKVCluster(t, "")
	for _, tt := range [][3]string{
		{"GET /pop/queue/q?consumerGroup=g&where=x", "", "where"},
		{"POST /transaction", `{"operations":[{"type":"push","queue":"q"},{"type":"link","queue":"q"}]}`, "link"},
		{"POST /configure", `{"queue":"q","options":{"from":["a"]}}`, "from"},
		{"POST /configure", `{"queue":"q","partition_by":"h"}`, "partitionBy"},
	} {
		if text := c.want(400, tt[0], tt[1]).text("error"); !strings.Contains(text, tt[2]) || !strings.Contains(text, "not supported") {
			t.Errorf("%s: %s", tt[0], text)
		}
	}
	c.want(404, "GET /resources/queues/q", nil)
}
