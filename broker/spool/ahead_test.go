package spool

import (
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// Batches of several files are open at once. After they are closed or the process crashes, exactly the unsettled records come back, in
// order, and they are unsure if they may have been delivered.
func TestFollowingBatches(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	log, cfg, random := slog.New(slog.DiscardHandler), Config{Dir: t.TempDir(), FileBytes: 1}, rand.New(rand.NewPCG(3, 4))
	s, err := Open(log, cfg)
	must(err)
	var left []byte
	for i := byte(0); i < 90; i += 6 {
		left = append(left, i, i+1, i+2, i+3, i+4, i+5)
		must(s.Append([]byte{i}, []byte{i + 1}, []byte{i + 2}, []byte{i + 3}, []byte{i + 4}, []byte{i + 5}))
	}
	inDoubt, crossedFiles := map[byte]bool{}, false
	for len(left) > 0 {
		var open []*Batch
		var got []byte
		b, err := s.Next(1+random.IntN(4), 1<<20)
		for must(err); b != nil; must(err) {
			open, crossedFiles = append(open, b), crossedFiles || b.r != &s.reader
			for _, r := range b.Records {
				if got = append(got, r.Data[0]); inDoubt[r.Data[0]] && !r.Unsure || len(inDoubt) == 0 && r.Unsure {
					t.Fatalf("record %d: Unsure is %t", r.Data[0], r.Unsure)
				}
			}
			if random.IntN(6) == 0 {
				break
			}
			b, err = b.Following(1+random.IntN(4), 1<<20)
		}
		if !slices.Equal(got, left[:len(got)]) {
			t.Fatalf("got %v, want the first of %v", got, left)
		}
		crash := len(left) < 60 && random.IntN(4) == 0
		if crash {
			for _, id := range got {
				inDoubt[id] = true
			}
			open = nil
		}
		for _, b := range slices.Backward(open) {
			var settled []int
			for i, r := range b.Records {
				if random.IntN(2) == 0 {
					settled, left = append(settled, i), slices.DeleteFunc(left, func(id byte) bool { return id == r.Data[0] })
				}
			}
			b.SettleSome(settled, false)
		}
		if crash || random.IntN(3) == 0 {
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
	if b, err := s.Next(1, 1); b != nil || err != nil || !s.Empty() || !crossedFiles || len(inDoubt) == 0 {
		t.Errorf("at the end: batch %v, %v, empty %t, crossed files %t, %d in doubt", b, err, s.Empty(), crossedFiles, len(inDoubt))
	}
	if _, err := os.Stat(filepath.Join(cfg.Dir, aheadName)); err == nil {
		t.Error("an empty spool keeps positions in later files")
	}
	must(s.Close())
}
