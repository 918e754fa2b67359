package spool

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Record is one that was appended.
type Record struct {
	Data   []byte
	Unsure bool      // it was handed out before and not settled: it may have been delivered
	Since  time.Time // of an unsure one: not before this time
}

// Batch is the oldest records of the spool. Settle it before the next.
type Batch struct {
	Records []Record
	extents []extent // of Records
	s       *Spool
	r       *reader // of its file
	opened  []key   // of the earlier files that are open: see Following
	end     int64
	before  int64 // how far records were handed out when it was made
}

// extent is a range of bytes in a file.
type extent struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// extents are sorted and do not touch each other.
type extents []extent

// skip returns the end of the extent that begins at offset, or offset if none does.
func (all extents) skip(offset int64) int64 {
	if i, found := slices.BinarySearchFunc(all, offset, func(e extent, at int64) int { return cmp.Compare(e.From, at) }); found {
		return all[i].To
	}
	return offset
}

// with returns the union of all and more, which must not overlap.
func (all extents) with(more extents) (union extents) {
	sorted := slices.Concat(all, more)
	slices.SortFunc(sorted, func(a, b extent) int { return cmp.Compare(a.From, b.From) })
	for _, e := range sorted {
		if n := len(union); n > 0 && union[n-1].To == e.From {
			union[n-1].To = e.To
		} else {
			union = append(union, e)
		}
	}
	return union
}

// reader is how far the spool has been read. Besides Open and Close it belongs to whoever calls Next.
type reader struct {
	name    string // of the file in hand, "" none
	key     key
	data    []byte
	pos     int64   // settled up to here
	sent    int64   // handed out up to here, by this process or an earlier one
	since   int64   // and since when, in milliseconds; 0 while nothing is
	spoiled int64   // damage is in quarantine up to here
	early   extents // settled ahead of pos
	place   position
	blind   bool         // the position could not be read: all of the oldest file may have been delivered
	past    map[key]bool // files that were settled
}

// KeepTogether makes Next exceed its limits rather than end a batch between two records for which together is true. A batch
// still ends with its file, which never splits an Append. Call it before Next.
func (s *Spool) KeepTogether(together func(previous, next []byte) bool) { s.together = together }

// canEndBefore reports whether the batch may end before the record next.
func (b *Batch) canEndBefore(next []byte) bool {
	n := len(b.Records)
	return n > 0 && (b.s.together == nil || !b.s.together(b.Records[n-1].Data, next))
}

// Next returns up to records records of at most bytes bytes in all, one at least; nil when the spool is empty. A file
// that is still written ends with it. An error leaves everything as it is.
func (s *Spool) Next(records int, bytes int64) (*Batch, error) {
	r := &s.reader
	for {
		if ok, err := s.load(); !ok || err != nil {
			return nil, err
		}
		b, err := s.cut(r, r.pos, records, bytes, true)
		if err != nil {
			return nil, err
		}
		if len(b.Records) == 0 {
			if err := s.finish(); err != nil {
				return nil, err
			}
			continue
		}
		if err := b.handOut(); err != nil {
			return nil, err
		}
		return b, nil
	}
}

// cut makes a batch of a file's unsettled records from an offset on. It moves damage to the quarantine if spoil is set, and otherwise
// ends there.
func (s *Spool) cut(r *reader, from int64, records int, bytes int64, spoil bool) (*Batch, error) {
	b := &Batch{s: s, r: r, before: r.sent}
	at := r.early.skip(from)
	for ; at < int64(len(r.data)); at = r.early.skip(at) {
		data, skipped, size := r.key.next(r.data[at:])
		if skipped > 0 {
			if !spoil {
				break
			}
			if err := s.spoil(at, int64(skipped)); err != nil {
				return nil, err
			}
			at += int64(skipped)
			continue
		}
		if bytes -= int64(size); (bytes < 0 || len(b.Records) >= records) && b.canEndBefore(data) {
			break
		}
		rec := Record{Data: data, Unsure: at < r.sent}
		if rec.Unsure {
			rec.Since = time.UnixMilli(r.since)
		}
		b.Records = append(b.Records, rec)
		b.extents = append(b.extents, extent{at, at + int64(size)})
		at += int64(size)
	}
	b.end = at
	return b, nil
}

// handOut notes on disk that the batch may be delivered from now on.
func (b *Batch) handOut() error {
	r := b.r
	if r.sent <= r.pos || r.since == 0 {
		r.since = time.Now().UnixMilli()
	}
	r.sent = max(r.sent, b.end)
	err := b.s.save(r)
	if err != nil {
		if r.sent = b.before; r != &b.s.reader {
			b.s.ahead[r.position().Key] = r.position()
		}
	}
	return err
}

// Settle takes the batch off the spool: its records are delivered or in quarantine.
func (b *Batch) Settle() error {
	r := &b.s.reader
	r.pos = b.end
	for len(r.early) > 0 && r.early[0].From < r.pos {
		r.early = r.early[1:]
	}
	b.s.settled.Add(int64(len(b.Records)))
	if r.pos == int64(len(r.data)) {
		return b.s.finish()
	}
	return nil
}

// SettleSome settles the records with these indexes and returns the others, of which unsure says that some may have been
// delivered.
func (b *Batch) SettleSome(indexes []int, unsure bool) {
	r := b.r
	settled := make(extents, len(indexes))
	for n, i := range indexes {
		settled[n] = b.extents[i]
	}
	r.early = r.early.with(settled)
	b.s.settled.Add(int64(len(settled)))
	if !unsure {
		r.sent = b.before
	}
	if err := b.s.save(r); err != nil {
		b.s.log.Warn("cannot save the spool position; after a crash the batch counts as possibly delivered", "err", err)
	}
}

// load makes sure that the oldest file is in hand. It reports false when there is none.
func (s *Spool) load() (bool, error) {
	r := &s.reader
	for r.name == "" {
		s.mu.Lock()
		if len(s.files) == 0 {
			s.mu.Unlock()
			return false, nil
		}
		name := s.files[0]
		s.mu.Unlock()
		data, err := s.sealAndRead(name)
		if err != nil {
			return false, err
		}
		k, err := readHead(data)
		if err != nil || r.past[k] {
			if err == nil {
				err = errors.New("spool: another file with the same key was there before")
			}
			if err := s.setAside(name, int64(len(data)), err); err != nil {
				return false, err
			}
			continue
		}
		blind := r.blind
		*r = s.newReader(name, k, data)
		if blind {
			r.sent, r.since = int64(len(data)), begun(name).UnixMilli()
		}
		r.spoiled = r.pos
	}
	return true, nil
}

func (s *Spool) sealAndRead(name string) ([]byte, error) {
	if err := s.pass(&job{seal: name, err: make(chan error, 1)}); err != nil {
		return nil, err
	}
	return readFile(filepath.Join(s.cfg.Dir, name))
}

func (s *Spool) newReader(name string, k key, data []byte) reader {
	p := s.positionIn(k, len(data))
	return reader{name: name, key: k, data: data, pos: p.Done, sent: p.Sent, since: p.At, early: p.Early, place: s.reader.place, past: s.reader.past}
}

func readFile(path string) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, fmt.Errorf("spool: %w", err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("spool: %w", err)
	}
	data := make([]byte, info.Size())
	if _, err := f.ReadAt(data, 0); err != nil && len(data) > 0 {
		return nil, fmt.Errorf("spool: %w", err)
	}
	return data, nil
}

// spoil moves a damaged stretch of the file in hand to quarantine, once.
func (s *Spool) spoil(at, n int64) error {
	r := &s.reader
	if at < r.spoiled {
		return nil
	}
	s.log.Warn("a spool file is damaged; what could not be read is in quarantine", "name", r.name, "offset", at, "bytes", n)
	s.damaged.Add(1)
	err := s.quarantineExtent(extent{at, at + n}, fmt.Sprintf("%s has no whole record in %d bytes from offset %d", r.name, n, at))
	if err == nil {
		r.spoiled = at + n
	}
	return err
}

// setAside moves a whole file to quarantine.
func (s *Spool) setAside(name string, size int64, cause error) error {
	s.log.Warn("a spool file is in quarantine", "name", name, "err", cause)
	s.damaged.Add(1)
	s.quarantined.Add(1)
	if err := os.Rename(filepath.Join(s.cfg.Dir, name), filepath.Join(s.cfg.Dir, quarantineName, name)); err != nil {
		return fmt.Errorf("spool: %w", err)
	}
	return s.dropped(size)
}

// finish removes the file in hand, all of which is settled.
func (s *Spool) finish() error {
	r := &s.reader
	if err := os.Remove(filepath.Join(s.cfg.Dir, r.name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("spool: %w", err)
	}
	size := int64(len(r.data))
	r.past[r.key] = true
	r.name, r.data = "", nil
	if err := s.dropped(size); err != nil {
		return err
	}
	s.forgetAhead(r.key)
	s.writeDeferred()
	if s.positionUnsaved { // an invalid position must not apply to the next file
		return s.savePosition(position{})
	}
	return nil
}

// dropped forgets the oldest file, which is out of the folder.
func (s *Spool) dropped(size int64) error {
	s.mu.Lock()
	s.files = s.files[1:]
	s.mu.Unlock()
	s.bytes.Add(-size)
	return syncDir(s.cfg.Dir)
}

// Each calls f with every record that is not settled, oldest first; f must not keep it. For the start, before anything
// is appended or read: it shows what an earlier process has left.
func (s *Spool) Each(f func(data []byte)) error {
	s.mu.Lock()
	names := append([]string(nil), s.files...)
	s.mu.Unlock()
	seen := map[key]bool{}
	for _, name := range names {
		data, err := readFile(filepath.Join(s.cfg.Dir, name))
		if err != nil {
			return err
		}
		k, err := readHead(data)
		if err != nil || seen[k] {
			continue // Next puts it aside
		}
		seen[k] = true
		p := s.positionIn(k, len(data))
		for at := p.Early.skip(p.Done); at < int64(len(data)); at = p.Early.skip(at) {
			rec, skipped, size := k.next(data[at:])
			if skipped > 0 {
				at += int64(skipped)
				continue
			}
			f(rec)
			at += int64(size)
		}
	}
	return nil
}
