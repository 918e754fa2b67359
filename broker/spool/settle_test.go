package spool

import (
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"
)

// Whatever is settled out of order, exactly the other records come back, in order, also after a restart.
func TestSettleSome(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	log, cfg, random := slog.New(slog.DiscardHandler), Config{Dir: t.TempDir()}, rand.New(rand.NewPCG(1, 2))
	s, err := Open(log, cfg)
	must(err)
	var left []byte
	var records [][]byte
	for i := range byte(120) {
		left, records = append(left, i), append(records, []byte{i})
	}
	must(s.Append(records...))
	for len(left) > 0 {
		batch, err := s.Next(1+random.IntN(8), 1<<20)
		must(err)
		var settled []int
		var kept []byte
		for i, r := range batch.Records {
			if r.Data[0] != left[i] || r.Unsure {
				t.Fatalf("got %+v, want %d", r, left[i])
			}
			if random.IntN(2) == 0 {
				settled = append(settled, i)
			} else {
				kept = append(kept, left[i])
			}
		}
		if left = append(kept, left[len(batch.Records):]...); kept == nil {
			must(batch.Settle())
		} else {
			batch.SettleSome(settled, false)
		}
		if random.IntN(3) == 0 {
			must(s.Close())
			s, err = Open(log, cfg)
			must(err)
			var found []byte
			must(s.Each(func(data []byte) { found = append(found, data...) }))
			if !slices.Equal(found, left) {
				t.Fatalf("after a restart: got %v, want %v", found, left)
			}
		}
	}
	if !s.Empty() {
		t.Error("the file is still there")
	}
	must(s.Close())
}
