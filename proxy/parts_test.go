package proxy

import (
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/queengate/queengate/quota"
)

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

func TestRunMayEndBeforeItBegins(t *testing.T) {
	t.Parallel()
	for range 5 {
		w := setup(t, options{})
		w.stop()
	}
}
