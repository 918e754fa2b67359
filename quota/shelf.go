package quota

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/queengate/queengate/quota/meter"
)

// Shelf keeps what could not be saved of months beyond the life of a gateway; *meter.File is the real one. Calls are serial.
type Shelf interface {
	Read() ([]meter.Unsaved, error)
	Write([]meter.Unsaved) error // as a whole; nothing clears it
}

// WithShelf names where a gate puts what it has counted of months while the control database is away. Without it that is
// lost when the gate stops before the database is back.
func WithShelf(s Shelf) Option { return func(g *Gate) { g.months.shelf = s } }

// recall takes from the shelf, once, what earlier lives of this gateway have left there. Until it could, nothing is put there:
// that would take the place of what was not read.
func (g *Gate) recall() error {
	ms := &g.months
	if ms.shelf == nil || ms.recalled {
		return nil
	}
	left, damaged := ms.shelf.Read()
	if damaged != nil { // then it was put aside, and the next look finds none
		var err error
		if left, err = ms.shelf.Read(); err != nil {
			return err
		}
		g.log.Error("cannot read the unsaved monthly usage of the last run", "err", damaged)
	}
	ms.left, ms.shelved, ms.recalled = left, len(left) > 0, true
	return nil
}

// saveLeft saves what earlier lives have left, under their names: counts are whole, so one that was saved before a crash is
// not added. Months that may have been folded are given up, since a count of those would be.
func (g *Gate) saveLeft(ctx context.Context) error {
	ms := &g.months
	this, _, _ := meter.MonthOf(g.clock(), nil)
	for len(ms.left) > 0 {
		u := &ms.left[0]
		u.Counts = slices.DeleteFunc(u.Counts, func(c meter.Count) bool { return c.Month <= this-foldAfter })
		for len(u.Counts) > 0 {
			n := min(len(u.Counts), saveBatch)
			if _, err := ms.store.Save(ctx, u.Gateway, u.Counts[:n]); err != nil {
				return fmt.Errorf("save the monthly usage of the last run: %w", err)
			}
			u.Counts = u.Counts[n:]
		}
		ms.left = ms.left[1:]
	}
	return nil
}

// shelve puts on the shelf what is not saved, after a round that failed, and clears it after one that did not.
func (g *Gate) shelve(failed bool) error {
	ms := &g.months
	if ms.shelf == nil || !ms.recalled || !failed && !ms.shelved {
		return nil
	}
	var all []meter.Unsaved
	if failed {
		all = append(slices.Clone(ms.left), g.owed())
	}
	if err := ms.shelf.Write(all); err != nil {
		return err
	}
	ms.shelved = slices.ContainsFunc(all, func(u meter.Unsaved) bool { return len(u.Counts) > 0 })
	return nil
}

// owed returns the unsaved monthly usage of this run.
func (g *Gate) owed() meter.Unsaved {
	ms := &g.months
	ms.mu.Lock()
	due := maps.Clone(ms.dirty)
	ms.mu.Unlock()
	u := meter.Unsaved{Gateway: g.name}
	for id, l := range due {
		l.mu.Lock()
		m := &l.acc.month
		if m.Own > m.Saved {
			u.Counts = append(u.Counts, meter.Count{Cluster: id, Month: m.Month, Messages: m.Own})
		}
		if m.Past.Own > m.Past.Saved {
			u.Counts = append(u.Counts, meter.Count{Cluster: id, Month: m.Past.Month, Messages: m.Past.Own})
		}
		l.mu.Unlock()
	}
	return u
}
