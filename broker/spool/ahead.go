package spool

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/queengate/queengate/internal/datadir"
)

const (
	// aheadName is the file with the positions in spool files after the oldest. Unlike the position file it is never invalidated.
	// If it cannot be written, its earlier content stays, which at worst marks more records as possibly delivered.
	aheadName = "ahead"
	// maxAheadFiles limits the files that Following opens.
	maxAheadFiles = 64
)

// Following hands out the records after those of b, which stays open. It returns nil if there are none, or if damage or a
// limit is in the way. Close the batches with SettleSome, the last one first. If one is unsure, so are those before it. Only the
// batch from Next can quarantine records.
func (b *Batch) Following(records int, bytes int64) (*Batch, error) {
	s, r, opened := b.s, b.r, b.opened
	next, err := s.cut(r, b.end, records, bytes, false)
	for err == nil && len(next.Records) == 0 && next.end == int64(len(r.data)) && len(opened) < maxAheadFiles {
		opened = append(slices.Clip(opened), r.key)
		if r, err = s.openAfter(r.name, opened); r == nil {
			return nil, err
		}
		next, err = s.cut(r, r.pos, records, bytes, false)
	}
	if err != nil || len(next.Records) == 0 {
		return nil, err
	}
	next.opened = opened
	if err := next.handOut(); err != nil {
		return nil, err
	}
	return next, nil
}

// openAfter returns a reader for the file after the named one. It returns nil if there is none, or if Next will set it aside.
func (s *Spool) openAfter(name string, opened []key) (*reader, error) {
	s.mu.Lock()
	i := slices.Index(s.files, name) + 1
	if i == len(s.files) {
		s.mu.Unlock()
		return nil, nil
	}
	name = s.files[i]
	s.mu.Unlock()
	data, err := s.sealAndRead(name)
	if err != nil {
		return nil, err
	}
	var r *reader
	if k, err := readHead(data); err == nil && !s.reader.past[k] && !slices.Contains(opened, k) {
		r = new(s.newReader(name, k, data))
	}
	return r, nil
}

// positionIn returns how far a file has been read.
func (s *Spool) positionIn(k key, size int) position {
	name := hex.EncodeToString(k[:])
	for _, p := range []position{s.reader.place, s.ahead[name]} {
		if p.Key == name && p.Done >= int64(fileHead) && p.Done <= int64(size) {
			return p
		}
	}
	return position{Done: int64(fileHead), Sent: int64(fileHead)}
}

// save notes the position of any open file.
func (s *Spool) save(r *reader) error {
	p := r.position()
	if r == &s.reader {
		return s.note(p)
	}
	s.ahead[p.Key] = p
	text, err := json.Marshal(slices.Collect(maps.Values(s.ahead)))
	if err == nil {
		err = datadir.WriteFile(filepath.Join(s.cfg.Dir, aheadName), text, 0o600)
	}
	if err != nil {
		return fmt.Errorf("spool: %w", err)
	}
	return nil
}

// recallAhead reads the positions that an earlier process noted in later files.
func (s *Spool) recallAhead() error {
	s.ahead = map[string]position{}
	name := filepath.Join(s.cfg.Dir, aheadName)
	if err := datadir.RemoveDrafts(name); err != nil {
		return fmt.Errorf("spool: %w", err)
	}
	text, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("spool: %w", err)
	}
	var all []position
	if err := json.Unmarshal(text, &all); err != nil {
		s.log.Error("the positions in later spool files are damaged; replaying those files from their start", "err", err)
	}
	for _, p := range all {
		s.ahead[p.Key] = p
	}
	return nil
}

// forgetAhead drops the position of a file that was drained. The next save drops it on disk, where it does no harm meanwhile.
func (s *Spool) forgetAhead(k key) {
	had := len(s.ahead)
	if delete(s.ahead, hex.EncodeToString(k[:])); s.Empty() {
		clear(s.ahead)
	}
	if had > 0 && len(s.ahead) == 0 {
		_ = os.Remove(filepath.Join(s.cfg.Dir, aheadName))
	}
}
