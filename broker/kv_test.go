package broker

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestExpiredKeysAreListedUntilTheSweep(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.do("PUT", "/api/v1/kv/n/short", `{"value":1,"ttlSeconds":1}`).want(t, 200)
	w.do("PUT", "/api/v1/kv/n/long", `{"value":1,"ttlSeconds":3600}`).want(t, 200)
	list := func() string {
		return w.do("POST", "/api/v1/resources/kv/list", `{"namespace":"n","includeExpired":true}`).want(t, 200).body
	}
	testkit.Eventually(w.t, testkit.Patience, "the key expires", func() bool { return strings.Contains(list(), `"expired":true`) })
	if err := w.b.kv.Sweep(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := list(); strings.Contains(got, "short") || !strings.Contains(got, "long") {
		t.Errorf("after the sweep: %s", got)
	}
}

func TestAWriteWithAConditionHeaderIsRefused(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	for _, name := range []string{"If-Match", "if-none-match"} {
		if got := w.do("PUT", "/api/v1/kv/n/k", `{"value":1,"forever":true}`, name, "*").want(t, 400).body; !strings.Contains(got, "expect") {
			t.Errorf("%s: %s", name, got)
		}
	}
	if got := w.do("GET", "/api/v1/kv/n/k", "", "If-None-Match", "*").want(t, 200).body; !strings.Contains(got, `"found":false`) {
		t.Errorf("the key was written: %s", got)
	}
}

func TestKVIncrementsOnTwoBrokersAreDistinct(t *testing.T) {
	t.Parallel()
	first := setup(t, nil)
	brokers := []*world{first, serve(t, first.pool, nil)}
	bodies := make([]string, 100)
	var wg sync.WaitGroup
	for i := range bodies {
		wg.Go(func() {
			a, err := brokers[i%2].try("POST", "/api/v1/kv", `[{"op":"incr","ns":"n","key":"k","delta":1,"forever":true}]`)
			bodies[i] = fmt.Sprint(a.body, err)
		})
	}
	wg.Wait()
	all := strings.Join(bodies, "\n")
	for i := range bodies {
		if !strings.Contains(all, fmt.Sprintf(`"value":%d,`, i+1)) {
			t.Fatalf("no increment returned %d:\n%s", i+1, all)
		}
	}
}
