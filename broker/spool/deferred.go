package spool

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/queengate/queengate/internal/datadir"
)

// deferredFile is a spool file with records whose quarantine entries did not fit on the volume. A hard link in the quarantine
// folder keeps their bytes without taking space, so the drain can go on. If the process ends before it has written the
// entries, the link stays as a whole file in quarantine.
type deferredFile struct {
	name      string
	inherited bool // an earlier process made the link for unknown records, so it must stay whole
	entries   []deferredEntry
}

type deferredEntry struct {
	extent
	path, reason string
}

// Quarantine is Spool.Quarantine for record i of the batch. It also works on a full volume.
func (b *Batch) Quarantine(i int, reason string) error {
	return b.s.quarantineExtent(extent{b.extents[i].From + recordHead, b.extents[i].To}, reason)
}

// quarantineExtent quarantines bytes of the file that is being read.
func (s *Spool) quarantineExtent(e extent, reason string) error {
	r := &s.reader
	if err := s.Quarantine(r.data[e.From:e.To], reason); !datadir.IsFull(err) {
		return err
	}
	if n := len(s.deferred); n == 0 || s.deferred[n-1].name != r.name {
		folder := filepath.Join(s.cfg.Dir, quarantineName)
		err := os.Link(filepath.Join(s.cfg.Dir, r.name), filepath.Join(folder, r.name))
		inherited := errors.Is(err, fs.ErrExist)
		if err != nil && !inherited {
			return fmt.Errorf("spool: %w", err)
		}
		if err := syncDir(folder); err != nil {
			return err
		}
		s.deferred = append(s.deferred, &deferredFile{name: r.name, inherited: inherited})
	}
	d := s.deferred[len(s.deferred)-1]
	d.entries = append(d.entries, deferredEntry{e, s.newEntryPath(), reason})
	s.quarantined.Add(1)
	return nil
}

// writeDeferred writes the deferred entries of drained files, as far as they fit.
func (s *Spool) writeDeferred() {
	s.deferred = slices.DeleteFunc(s.deferred, func(d *deferredFile) bool {
		if d.name == s.reader.name {
			return false
		}
		err := d.write(filepath.Join(s.cfg.Dir, quarantineName, d.name))
		if datadir.IsFull(err) {
			return false
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // an operator may have removed the file
			s.log.Error("cannot write quarantine entries; their spool file stays in quarantine", "name", d.name, "err", err)
		}
		return true
	})
}

// write copies the entries out of the link and removes it. It works from the end, and truncates the file to make room.
func (d *deferredFile) write(link string) error {
	f, err := os.OpenFile(link, os.O_RDWR|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	slices.SortFunc(d.entries, func(a, b deferredEntry) int { return cmp.Compare(b.To, a.To) })
	for ; len(d.entries) > 0; d.entries = d.entries[1:] {
		e := d.entries[0]
		if !d.inherited {
			if err := f.Truncate(e.To); err != nil {
				return err
			}
		}
		data := make([]byte, e.To-e.From)
		if _, err := f.ReadAt(data, e.From); err != nil {
			return err
		}
		if err := writeEntry(e.path, data, e.reason); err != nil {
			return err
		}
	}
	if d.inherited {
		return nil
	}
	return os.Remove(link)
}
