package main

import (
	"slices"
	"testing"
)

func TestLedgerAcceptsOnlyOrderedDeliveries(t *testing.T) {
	t.Parallel()
	swapped := newBatch(7, 200)
	swapped[3], swapped[4] = swapped[4], swapped[3]
	for name, c := range map[string]struct {
		events []event
		ok     bool
	}{
		"the next batch":                   {newBatch(7, 200), true},
		"a batch whose commit failed":      {newBatch(7, 100), true},
		"the start of another partition":   {newBatch(8, 0), true},
		"a committed batch":                {newBatch(7, 0), false},
		"a batch after a gap":              {newBatch(7, 201), false},
		"a batch without one event":        {slices.Delete(newBatch(7, 200), 5, 6), false},
		"a batch with two events swapped":  {swapped, false},
		"an event that has passed a stage": {[]event{{Partition: 7, Seq: 200, Stage: 1}}, false},
	} {
		var l ledger
		history := append(newBatch(7, 0), newBatch(7, 100)...)
		if err := l.receive(0, history); err != nil {
			t.Fatal(err)
		}
		l.commit(&history[99])
		if err := l.receive(0, c.events); (err == nil) != c.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}
