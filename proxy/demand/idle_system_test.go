//go:build system

package demand

import (
	"testing"
)

// All idle clusters are due at the same time.
func TestOnlyAFailedSaveDropsRows(t *testing.T) {
	w := newWorld(t)
	queue := func() {
		w.recorder.unsaved = append([]row{{cluster: w.id}}, make([]row, maxUnsavedRows)...) // the others are of a deleted cluster
	}
	queue()
	if w.flush(start); w.rows() != 1 {
		t.Error("the oldest row was dropped")
	}
	queue()
	w.exec("ALTER TABLE queengate.demand RENAME TO missing")
	if err := w.recorder.Flush(t.Context(), start); err == nil || len(w.recorder.unsaved) != maxUnsavedRows {
		t.Errorf("got %v and %d unsaved rows, want an error and %d", err, len(w.recorder.unsaved), maxUnsavedRows)
	}
}
