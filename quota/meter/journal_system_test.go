//go:build system && linux

package meter

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/queengate/queengate/internal/testkit/volume"
)

func TestJournalIsSavedFromAFullVolume(t *testing.T) {
	w, root := newJournalWorld(t), volume.New(t, 1<<20)
	dir := filepath.Join(root, "usage")
	w.add(w.open(dir, "1"), batchRecords+5)
	volume.Fill(t, root)

	restarted := w.open(dir, "2")
	w.add(restarted, 3)
	w.must(restarted.Flush(t.Context()))
	w.want(batchRecords+8, monthlyRequests)
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("files are left: %v, %v", left, err)
	}
}
