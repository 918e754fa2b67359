package spool

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"

	"golang.org/x/sys/unix"

	"github.com/queengate/queengate/internal/datadir"
)

// sectorBytes is the size of a write that a power cut does not tear.
const sectorBytes = 512

// position is what a crash must not forget. Records of the file between Done and Sent were handed out.
type position struct {
	Key  string `json:"key"` // of the file, hexadecimal
	Done int64  `json:"done"`
	Sent int64  `json:"sent"`
	At   int64  `json:"at"` // when the first of those was handed out, in milliseconds

	Early extents `json:"early,omitempty"` // settled ahead of Done
}

// recall reads the position that an earlier process noted.
func (s *Spool) recall() error {
	s.reader.past = map[key]bool{}
	name := filepath.Join(s.cfg.Dir, stateName)
	if err := datadir.RemoveDrafts(name); err != nil {
		return fmt.Errorf("spool: %w", err)
	}
	text, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return s.savePosition(position{}) // reserves the file's block
	}
	if err != nil {
		return fmt.Errorf("spool: %w", err)
	}
	if err := json.Unmarshal(text, &s.reader.place); err != nil {
		if len(s.files) == 0 {
			return s.savePosition(position{})
		}
		s.log.Error("the spool position is damaged; replaying the oldest file from its start", "err", err)
		s.reader.blind, s.positionUnsaved = true, true
	}
	return nil
}

// note saves the position unless the disk has it already.
func (s *Spool) note(p position) error {
	if !s.positionUnsaved && reflect.DeepEqual(p, s.reader.place) {
		return nil
	}
	return s.savePosition(p)
}

// savePosition needs no free space, because a full volume gets space back only by draining. It replaces the position file,
// or else overwrites it, or else invalidates it.
func (s *Spool) savePosition(p position) error {
	text, err := json.Marshal(p)
	if err != nil {
		return fmt.Errorf("spool: %w", err)
	}
	name := filepath.Join(s.cfg.Dir, stateName)
	err = datadir.WriteFile(name, text, 0o600)
	s.positionUnsaved = err != nil
	if datadir.IsFull(err) {
		if err = overwrite(name, text); err == nil {
			s.positionUnsaved = false
		} else {
			err = s.invalidatePosition(p)
		}
	}
	if err != nil {
		return fmt.Errorf("spool: %w", err)
	}
	s.reader.place = p
	return nil
}

// overwrite replaces the JSON text of a file within the block that the file already has.
func overwrite(name string, text []byte) error {
	f, err := os.OpenFile(name, os.O_WRONLY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if max(int64(len(text)), info.Size()) > sectorBytes {
		return errors.New("the text is too long for an atomic write")
	}
	if _, err := f.Write(append(text, bytes.Repeat([]byte(" "), sectorBytes-len(text))...)); err != nil {
		return err
	}
	return f.Sync()
}

// invalidatePosition leaves an empty position file, which makes the next process treat the whole oldest file as possibly
// delivered. If p says that none of that file was delivered, it leaves no position file.
func (s *Spool) invalidatePosition(p position) error {
	name := filepath.Join(s.cfg.Dir, stateName)
	if p.Sent <= int64(fileHead) && len(p.Early) == 0 {
		if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return datadir.SyncDir(s.cfg.Dir)
	}
	const flags = os.O_WRONLY | os.O_CREATE | os.O_TRUNC | unix.O_NOFOLLOW
	f, err := os.OpenFile(name, flags, 0o600)
	// A full volume may refuse even an empty file, and still allow a link. The content of the lock file has no meaning.
	if datadir.IsFull(err) && os.Link(s.lock.Name(), name) == nil {
		f, err = os.OpenFile(name, flags, 0o600)
	}
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close(), datadir.SyncDir(s.cfg.Dir))
}

// remember notes what was settled.
func (s *Spool) remember() error {
	r := &s.reader
	if r.name == "" {
		return nil
	}
	return s.note(r.position())
}

func (r *reader) position() position {
	return position{Key: hex.EncodeToString(r.key[:]), Done: r.pos, Sent: max(r.pos, r.sent), At: r.since, Early: r.early}
}
