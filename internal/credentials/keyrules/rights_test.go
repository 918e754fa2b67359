package keyrules

import (
	"cmp"
	"encoding/json"
	"testing"

	"github.com/queengate/queengate/wire"
)

func TestExceeds(t *testing.T) {
	t.Parallel()
	const (
		team   = `"only": {"produce": ["team.*", "mail"]}`
		office = `"allowed_cidrs": ["10.1.0.0/16"]`
		slow   = `"limits": {"max_msgs_per_sec": 10, "msgs_burst": 15}`
		end    = `"expires_at": "2030-01-01T00:00:00Z"`
	)
	for _, tc := range []struct{ key, bound, field string }{
		{`"scopes": ["read"]`, `"scopes": ["admin"]`, ""},
		{`"scopes": ["read:payload"]`, `"scopes": ["admin", "read"]`, "scopes"},
		{`"scopes": ["keys"]`, `"scopes": ["admin"]`, "scopes"},
		{team + "," + office + "," + slow + "," + end, "", ""},
		{team, team, ""},
		{"", team, "only"},
		{`"only": {"produce": ["team.a*", "team.b"]}`, team, ""},
		{`"only": {"produce": ["team*"]}`, team, "only"},
		{`"only": {"produce": ["mail*"]}`, team, "only"},
		{`"only": {"consume": ["mail"]}`, team, "only"},
		{`"only": {"kv": ["mail"]}`, team, "only"},
		{"", office, "allowed_cidrs"},
		{`"allowed_cidrs": ["10.1.2.3"]`, office, ""},
		{`"allowed_cidrs": ["10.1.2.3", "::1"]`, office, "allowed_cidrs"},
		{office, `"allowed_cidrs": ["10.1.0.0/24"]`, "allowed_cidrs"},
		{slow, slow, ""},
		{"", `"limits": {"max_bytes_per_sec": 10}`, "limits"},
		{`"limits": {"max_bytes_per_sec": 10}`, `"limits": {"max_bytes_per_sec": 10}`, ""},
		{`"limits": {"max_bytes_per_sec": 10}`, `"limits": {"max_bytes_per_sec": 10, "bytes_burst": 500}`, "limits"},
		{`"limits": {"max_bytes_per_sec": 10, "bytes_burst": 500}`, `"limits": {"max_bytes_per_sec": 10, "bytes_burst": 500}`, ""},
		{"", slow, "limits"},
		{`"limits": {"max_msgs_per_sec": 7}`, slow, ""},
		{`"limits": {"max_msgs_per_sec": 8}`, slow, "limits"}, // its default burst is 16
		{`"limits": {"max_msgs_per_sec": 11, "msgs_burst": 1}`, slow, "limits"},
		{end, end, ""},
		{"", end, "expires_at"},
		{`"expires_at": "2030-01-01T00:00:01Z"`, end, "expires_at"},
	} {
		var keys [2]wire.APIKey
		if err := json.Unmarshal([]byte("[{"+tc.key+"}, {"+tc.bound+"}]"), &keys); err != nil {
			t.Fatal(err)
		}
		if got := cmp.Or(Exceeds(keys[0], keys[1]), &Violation{}); got.Field != tc.field {
			t.Errorf("{%s} against {%s}: got %+v, want the field %q", tc.key, tc.bound, got, tc.field)
		}
	}
}
