package spool

import (
	"log/slog"
	"os"
	"testing"
)

// 0.9.0 wrote the files "abc", "def" and "ghi", with a record per letter. It delivered b, d and f, and crashed while it was
// delivering a, c and e. Only its file "ahead" has that progress for the second file.
func TestReleasedPositionsInLaterFilesAreKept(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata/039894d")); err != nil {
		t.Fatal(err)
	}
	s, err := Open(slog.New(slog.DiscardHandler), Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	byUnsure := map[bool]string{}
	for !s.Empty() {
		b, err := s.Next(1, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		if b == nil {
			break
		}
		record := b.Records[0]
		byUnsure[record.Unsure] += string(record.Data)
		b.SettleSome([]int{0}, false)
	}
	if byUnsure[true] != "ace" || byUnsure[false] != "ghi" {
		t.Errorf("got %q as possibly delivered and %q as new, want ace and ghi", byUnsure[true], byUnsure[false])
	}
}
