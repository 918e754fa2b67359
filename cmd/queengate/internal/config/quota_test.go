package config

import (
	"strings"
	"testing"
)

func TestRedisURLs(t *testing.T) {
	t.Parallel()
	if o, err := parseRedisURL("redis://a:1/2 \n"); err != nil || o.Redis.DB != 2 {
		t.Errorf("one server: %+v, %v", o, err)
	}
	if o, err := parseRedisURL("redis://a:1?addr=b:2"); err != nil || len(o.Cluster.Addrs) != 2 {
		t.Errorf("cluster: %+v, %v", o, err)
	}
	for query, password := range map[string]string{"": "secret", "&password=other": "other"} {
		o, err := parseRedisURL("redis://:secret@a:1?master_name=m&addr=b:2" + query)
		if err != nil || len(o.Sentinel.SentinelAddrs) != 2 || o.Sentinel.Password != password || o.Sentinel.SentinelPassword != "secret" {
			t.Errorf("Sentinel%s: %+v, %v", query, o, err)
		}
	}
	for _, bad := range []string{"?master_name=", "?master_name=m&replica_only=true", "/1?addr=b:2", "?addr=b", "?misspelt=1", "x"} {
		if _, err := parseRedisURL("redis://:secret@a:1" + bad); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", bad, err)
		}
	}
}
