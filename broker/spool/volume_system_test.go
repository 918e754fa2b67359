//go:build system && linux

package spool

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/volume"
)

func restart(t *testing.T, s *Spool) *Spool {
	t.Helper()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return open(t, s.cfg)
}

func TestAppendsLeaveHeadroomOnTheVolume(t *testing.T) {
	t.Parallel()
	s := open(t, Config{Dir: volume.New(t, 1<<20)})
	var err error
	for err == nil {
		err = s.Append(make([]byte, 1000))
	}
	if !errors.Is(err, ErrVolumeFull) {
		t.Errorf("got %v, want %v", err, ErrVolumeFull)
	}
	if err := s.Quarantine(make([]byte, volumeHeadroom/2), "test"); err != nil {
		t.Error(err)
	}
}

func TestFullVolumeKeepsAnExactPosition(t *testing.T) {
	t.Parallel()
	dir := volume.New(t, 1<<20)
	s := open(t, Config{Dir: dir})
	add(t, s, "a", "b", "c")
	volume.Fill(t, dir)
	b, _ := read(t, s, 1)
	settle(t, b)
	read(t, s, 1)
	_, all := read(t, open(t, Config{Dir: crash(t, dir)}), 9)
	want(t, all, "b?", "c")

	s = restart(t, s)
	b, all = read(t, s, 9)
	want(t, all, "b?", "c")
	if settle(t, b); !s.Empty() {
		t.Error("the spool is not empty")
	}
}

// Release 0.5.0 leaves no position file before its first drain.
func TestFullVolumeWithoutAPositionFileDrains(t *testing.T) {
	t.Parallel()
	dir := volume.New(t, 1<<20)
	s := open(t, Config{Dir: dir, FileBytes: 1})
	add(t, s, "a", "b")
	add(t, s, "c")
	if err := os.Remove(filepath.Join(dir, stateName)); err != nil {
		t.Fatal(err)
	}
	volume.Fill(t, dir)
	s = restart(t, s)
	afterCrash := func(records ...string) {
		t.Helper()
		_, all := read(t, open(t, Config{Dir: crash(t, dir)}), 9)
		want(t, all, records...)
	}

	b, _ := read(t, s, 1)
	afterCrash("a?", "b?")
	b.SettleSome(nil, false)
	afterCrash("a", "b")
	b, all := read(t, s, 9)
	want(t, all, "a", "b")
	settle(t, b)
	afterCrash("c")
}

func TestQuarantineDoesNotBlockAFullVolume(t *testing.T) {
	t.Parallel()
	dir := volume.New(t, 1<<20)
	s := open(t, Config{Dir: dir})
	add(t, s, "first", "good", "second", strings.Repeat("x", 256<<10))
	name := filepath.Base(files(t, dir)[0])
	volume.Fill(t, dir)
	quarantined := func() (all []string) {
		t.Helper()
		err := EachQuarantined(dir, func(e Entry) error {
			if e.Record == nil {
				e.Record = []byte(e.ID)
			}
			all = append(all, string(e.Record))
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return all
	}

	b, _ := read(t, s, 9)
	if err := errors.Join(b.Quarantine(0, "test"), b.Quarantine(2, "test")); err != nil {
		t.Fatal(err)
	}
	want(t, quarantined(), name) // a crash now would lose nothing
	settle(t, b)
	want(t, quarantined(), "first", "second")
	if st := s.Stats(); st.Files != 0 || st.Quarantined != 2 {
		t.Errorf("counters are %+v", st)
	}
}
