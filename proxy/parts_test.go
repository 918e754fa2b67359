package proxy

import (
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/queengate/queengate/quota"
)

func TestByteBudgetIsShared(t *testing.T) {
	t.Parallel()
	b := newByteBudget(&Config{BodyBudgetBytes: 100 << 10, MaxBodyBytes: 20 << 10})
	l, m := &clusterLoad{}, &clusterLoad{}
	if !b.take(l, 20<<10) || b.take(l, 10<<10) {
		t.Error("a cluster has another share than a quarter")
	}
	for range 4 {
		if !b.take(m, 16<<10) {
			break
		}
		m = &clusterLoad{}
	}
	if b.take(&clusterLoad{}, 20<<10) {
		t.Error("the whole is exceeded")
	}
	b.give(l, 20<<10)
	if l.bodyBytes.Load() != 0 {
		t.Error("a share is not given back")
	}
}

func TestBodyBuffersGrowWithinTheirClass(t *testing.T) {
	t.Parallel()
	for size, class := range map[int64]int{0: 0, 1: 0, 4096: 0, 4097: 1, 8192: 1, 8193: 2, 16 << 20: 12} {
		if got := classOf(size); got != class || int64(smallestBody)<<got < size {
			t.Errorf("%d bytes: class %d, want %d", size, got, class)
		}
	}
	budget, load := newByteBudget(&Config{BodyBudgetBytes: 16 << 10, MaxBodyBytes: 16 << 10}), &clusterLoad{}
	b := newBodyBuffer(budget, load, 1)
	b.b = append(b.b, "kept"...)
	if !b.grow() || string(b.b) != "kept" || budget.used.Load() != 8<<10 {
		t.Errorf("grown to %q with %d bytes", b.b, budget.used.Load())
	}
	if b.grow() {
		t.Error("growing past the budget, both buffers being in memory")
	}
	b.release()
	if budget.used.Load() != 0 {
		t.Errorf("%d bytes are kept", budget.used.Load())
	}
}

func TestPairsAreDistinct(t *testing.T) {
	t.Parallel()
	var s pairSet
	for i := range 100 {
		s.add(quota.Pair{Queue: "q", Partition: fmt.Sprint(i % 40)})
		s.add(quota.Pair{Queue: "q", Partition: fmt.Sprint(i % 40)})
	}
	seen := map[quota.Pair]bool{}
	for _, p := range s.list {
		seen[p] = true
	}
	if len(s.list) != 40 || len(seen) != 40 {
		t.Errorf("%d pairs, %d distinct, want 40", len(s.list), len(seen))
	}
}

func TestConfigReportsAllItsProblems(t *testing.T) {
	t.Parallel()
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	if err := (Config{CellKey: key}).Validate(); err != nil {
		t.Errorf("the defaults: %v", err)
	}
	err = Config{MaxHeadBytes: 1, MaxBodyBytes: -1, BodyTime: -1, Brokers: map[string][]string{"c": {"ftp://x"}}}.Validate()
	for _, want := range []string{"proxy.cell_key", "proxy.max_head_bytes = 1: want 1024..1048576", "proxy.max_body_bytes", "proxy.body_time", "proxy.brokers.c"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q is missing in %v", want, err)
		}
	}
}

func TestConnectionsOfACloggedClusterAreRefused(t *testing.T) {
	t.Parallel()
	w := setup(t, options{config: func(c *Config) { c.MaxClusterConns = 1 }})
	c := w.dial()
	c.send(w.push(aPush))
	if r := c.read(); r.StatusCode != 201 {
		t.Fatalf("got %d", r.StatusCode)
	}
	d := w.dial()
	d.send(w.push(aPush))
	if r := d.read(); r.StatusCode != 503 || r.code() != "gateway_overloaded" || !d.ended() {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
	c.Close()
	until(t, "the first one's end", func() bool { return w.gateway.acceptor.Open() == 0 })
	if r := w.ask(w.push(aPush)); r.StatusCode != 201 {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
}

func TestRunMayEndBeforeItBegins(t *testing.T) {
	t.Parallel()
	for range 5 {
		w := setup(t, options{})
		w.stop()
	}
}
