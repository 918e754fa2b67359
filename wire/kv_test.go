package wire

import (
	"strings"
	"testing"
)

func TestScanKVNamesTheCause(t *testing.T) {
	t.Parallel()
	op := func(kind, members string) string { return `{"op":"` + kind + `","ns":"n","key":"k"` + members + `}` }
	one := func(kind, members string) string { return "[" + op(kind, members) + "]" }
	const write = `,"value":1,"forever":true`
	for _, tt := range []struct {
		route        Op
		body, reason string
	}{
		{OpKV, ``, "kv_bad_body"},
		{OpKV, `{}`, "kv_bad_body"},
		{OpKV, `[1]`, "kv_bad_body"},
		{OpKV, `[{"tenant":`, "kv_bad_body"},
		{OpKV, `[] x`, "kv_bad_body"},
		{OpKV, one("get", `,"key":"other"`), "kv_bad_body"},
		{OpKV, one("put", `,"forever":true`), "kv_bad_body"},
		{OpKV, one("put", write+`,"required":1`), "kv_bad_body"},
		{OpKV, one("incr", write), "kv_bad_body"},
		{OpKV, one("incr", write+`,"delta":"1"`), "kv_bad_body"},
		{OpKV, one("incr", write+`,"delta":1e999999999`), "kv_bad_body"},
		{OpKV, one("getMany", ``), "kv_bad_body"},
		{OpKV, one("cas", ``), "kv_unknown_op"},
		{OpKV, one("acquire", ``), "kv_unknown_op"},
		{OpKV, `[{"op":"get","ns":"Big","key":"k"}]`, "kv_bad_namespace"},
		{OpKV, `[{"op":"get","ns":"n"}]`, "kv_bad_key"},
		{OpKV, `[{"op":"get","ns":"n","key":"."}]`, "kv_bad_key"},
		{OpKV, `[{"op":"get","ns":"n","key":".."}]`, "kv_bad_key"},
		{OpKV, one("get", `,"tenant_id":"x"`), "kv_tenant_not_an_input"},
		{OpKV, one("getPrefix", ``), "kv_prefix_required"},
		{OpKV, one("put", `,"value":1,"forever":false`), "kv_expiry_not_specified"},
		{OpKV, one("put", write+`,"ttl_seconds":1`), "kv_expiry_not_specified"},
		{OpKV, one("put", `,"value":1,"ttlSeconds":0`), "kv_bad_ttl"},
		{OpKV, one("put", `,"value":1,"ttlSeconds":1.5`), "kv_bad_ttl"},
		{OpKV, one("put", write+`,"expect":null`), "kv_bad_expect"},
		{OpKV, one("delete", `,"expect":-1`), "kv_bad_expect"},
		{OpKV, one("putIfAbsent", write+`,"expect":1`), "kv_bad_expect"},
		{OpKV, one("incr", write+`,"delta":1,"expect":0`), "kv_bad_expect"},
		{OpKV, one("check", ``), "kv_bad_expect"},
		{OpKV, one("delete", `,"version":1`), "kv_bad_expect"},
		{OpKV, one("delete", `,"value":1`), "kv_bad_body"},
		{OpKV, one("delete", `,"exepct":1`), "kv_bad_body"},
		{OpKV, one("put", write+`,"expected_version":1`), "kv_bad_expect"},
		{OpKV, one("put", write+`,"nx":true`), "kv_bad_expect"},
		{OpKV, one("put", write+`,"max":5`), "kv_bad_body"},
		{OpKV, one("incr", write+`,"delta":1,"ifMatch":"1"`), "kv_bad_expect"},
		{OpKV, `{"expect":1,"operations":` + one("delete", ``) + `}`, "kv_bad_expect"},
		{OpKVPut, `{"version":1` + write + `}`, "kv_bad_expect"},
		{OpLocks, `[{"op":"acquire","name":"a","ttlSeconds":1,"expect":0}]`, "kv_bad_expect"},
		{OpKV, one("put", `,"forever":true,"value":"`+strings.Repeat("x", MaxKVValueBytes-1)+`"`), "kv_value_too_large"},
		{OpKV, "[" + op("put", write) + "," + op("delete", "") + "]", "kv_duplicate_key_in_call"},
		{OpKV, "[" + strings.Repeat(op("get", "")+",", 256) + op("get", "") + "]", "kv_too_many_ops"},
		{OpKV, one("getMany", `,"keys":[`+strings.Repeat(`"k",`, 1024)+`"k"]`), "kv_too_many_keys"},
		{OpKVPut, `{"key":"k"` + write + `}`, "kv_field_in_path"},
		{OpKVDelete, `{"expect":"3"}`, "kv_bad_expect"},
		{OpKVList, `{}`, "kv_bad_namespace"},
		{OpLocks, `[{"op":"acquire","name":"a#1","ttlSeconds":1}]`, "kv_bad_key"},
		{OpLocks, `[{"op":"acquire","name":"a","forever":true}]`, "kv_bad_ttl"},
		{OpLocks, `[{"op":"acquire","name":"a","ttlSeconds":1,"limit":1025}]`, "kv_bad_body"},
		{OpLocks, `[{"op":"release","name":"a"}]`, "kv_bad_expect"},
	} {
		code := KVBadRequest
		if tt.reason == "kv_value_too_large" {
			code = PayloadTooLarge
		}
		_, err := ScanKV(tt.route, Params{"n", "k"}, []byte(tt.body))
		if e := AsError(err); e == nil || e.Code != code || e.Members != `"reason":"`+tt.reason+`"` {
			t.Errorf("%.100s: got %#v, want %s", tt.body, e, tt.reason)
		}
	}
}

func TestKeyTakesTheRestOfThePath(t *testing.T) {
	t.Parallel()
	for _, prefix := range []string{"/api/v1/kv/n/", "//api/v1/timers/n/"} {
		for path, key := range map[string]string{"a/b%2Fc%2541": "a/b/c%41", "1/2/3/4/5/6/7/8/9": "1/2/3/4/5/6/7/8/9"} {
			if _, params, err := Match("GET", []byte(prefix+path)); err != nil || params != (Params{"n", key}) {
				t.Errorf("%s%s: %q, %v", prefix, path, params, err)
			}
		}
	}
}
