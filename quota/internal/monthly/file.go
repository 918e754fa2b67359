package monthly

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/queengate/queengate/quota/meter"
)

// File keeps unsaved counts across restarts; see meter.File. Calls are serial.
type File interface {
	Read() ([]meter.Unsaved, error)
	Write([]meter.Unsaved) error // replaces the content; an empty list clears it
}

// readFile recovers, once, the counts that earlier runs could not save.
func (s *Saver) readFile() error {
	if s.File == nil || s.fileRead {
		return nil
	}
	recovered, damaged := s.File.Read()
	if damaged != nil { // Read moves a damaged file aside, so a second Read finds none
		var err error
		if recovered, err = s.File.Read(); err != nil {
			return err
		}
		s.log.Error("cannot read the unsaved monthly usage of the last run", "err", damaged)
	}
	s.recovered, s.fileInUse, s.fileRead = recovered, len(recovered) > 0, true
	return nil
}

// saveRecovered saves the counts of earlier runs under those runs' names, so that a count saved just before a crash is
// not added twice. It drops months that may have been folded, where it would be.
func (s *Saver) saveRecovered(ctx context.Context) error {
	current, _, _ := meter.MonthOf(s.clock(), nil)
	for len(s.recovered) > 0 {
		run := &s.recovered[0]
		run.Counts = slices.DeleteFunc(run.Counts, func(c meter.Count) bool { return c.Month <= current-FoldAfter })
		for len(run.Counts) > 0 {
			n := min(len(run.Counts), saveBatch)
			if _, err := s.Store.Save(ctx, run.Gateway, run.Counts[:n]); err != nil {
				return fmt.Errorf("save the monthly usage of the last run: %w", err)
			}
			run.Counts = run.Counts[n:]
		}
		s.recovered = s.recovered[1:]
	}
	return nil
}

// writeFile writes all unsaved counts after a failed save, and clears the file after a successful one. It never
// overwrites a file that could not be read.
func (s *Saver) writeFile(failed bool) error {
	if s.File == nil || !s.fileRead || !failed && !s.fileInUse {
		return nil
	}
	var all []meter.Unsaved
	if failed {
		all = append(slices.Clone(s.recovered), s.unsaved())
	}
	if err := s.File.Write(all); err != nil {
		return err
	}
	s.fileInUse = slices.ContainsFunc(all, func(u meter.Unsaved) bool { return len(u.Counts) > 0 })
	return nil
}

// unsaved returns the unsaved counts of this run.
func (s *Saver) unsaved() meter.Unsaved {
	s.mu.Lock()
	queued := maps.Clone(s.queued)
	s.mu.Unlock()
	u := meter.Unsaved{Gateway: s.gateway}
	for _, counter := range queued {
		u.Counts = append(u.Counts, counter.Unsaved()...)
	}
	return u
}
