package spool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/queengate/queengate/internal/datadir"
)

// A quarantine entry is ID.record with ID.reason beside it, or a whole spool file. A replay request is a file in the
// spool's folder that lists ids. The process that holds the spool carries it out, so the requester needs no lock.
var (
	entryID      = regexp.MustCompile(`^\d{13}-\d{8,}$`)
	requestName  = regexp.MustCompile(`^\d+\.replay$`)
	damageReason = regexp.MustCompile(`^\S+\.spool has no whole record `)
)

// replayBytes is about how much is moved back at a time. It is below the size of the smallest spool.
const replayBytes = 256 << 10

// Quarantine keeps a record that cannot be delivered, with the reason, until an operator replays or deletes it.
func (s *Spool) Quarantine(data []byte, reason string) error {
	err := writeEntry(s.newEntryPath(), data, reason)
	if err == nil {
		s.quarantined.Add(1)
	}
	return err
}

// newEntryPath returns the path of a new quarantine entry, without its extension.
func (s *Spool) newEntryPath() string {
	return filepath.Join(s.cfg.Dir, quarantineName, fmt.Sprintf("%013d-%08d", time.Now().UnixMilli(), s.lastEntry.Add(1)))
}

func writeEntry(path string, data []byte, reason string) error {
	if err := keep(path+".record", data); err != nil {
		return err
	}
	if err := keep(path+".reason", []byte(reason+"\n")); err != nil {
		return errors.Join(err, os.Remove(path+".record"))
	}
	return syncDir(filepath.Dir(path))
}

// Entry is one item in quarantine.
type Entry struct {
	ID     string
	Reason string
	Record []byte // nil for damaged bytes and whole files
}

// EachQuarantined calls f for the entries of the spool in dir, oldest first. Another process may hold the spool.
func EachQuarantined(dir string, f func(Entry) error) error {
	files, err := os.ReadDir(filepath.Join(dir, quarantineName))
	if err != nil {
		return fmt.Errorf("spool: %w", err)
	}
	for _, file := range files {
		var e Entry
		switch id, isRecord := strings.CutSuffix(file.Name(), ".record"); {
		case fileName.MatchString(file.Name()):
			e = Entry{ID: file.Name(), Reason: "whole spool file: its header is damaged, it is a copy of a delivered file, or the volume had no room for its quarantined records"}
		case isRecord && entryID.MatchString(id):
			if e, err = readEntry(dir, id); errors.Is(err, fs.ErrNotExist) {
				continue // replayed meanwhile
			} else if err != nil {
				return err
			}
		default:
			continue
		}
		if err := f(e); err != nil {
			return err
		}
	}
	return nil
}

func readEntry(dir, id string) (Entry, error) {
	name := filepath.Join(dir, quarantineName, id)
	record, err := readFile(name + ".record")
	if err != nil {
		return Entry{}, err
	}
	reason, err := readFile(name + ".reason")
	switch {
	case errors.Is(err, fs.ErrNotExist):
		// The reason is written second, and the record leaves the spool after both.
		return Entry{ID: id, Reason: "incomplete entry: it has no reason file"}, nil
	case err != nil:
		return Entry{}, err
	case damageReason.Match(reason):
		record = nil
	}
	return Entry{ID: id, Reason: strings.TrimSpace(string(reason)), Record: record}, nil
}

// RequestReplay asks the process that holds the spool in dir, or the next one to open it, to replay these entries.
func RequestReplay(dir string, ids []string) error {
	name := filepath.Join(dir, fmt.Sprintf("%d.replay", time.Now().UnixNano()))
	// Readable by all: the requester may be root and the holder not.
	if err := datadir.WriteFile(name, []byte(strings.Join(ids, "\n")), 0o644); err != nil {
		return fmt.Errorf("spool: %w", err)
	}
	return nil
}

// Replay carries out pending replay requests: it passes their records to save, in order, and removes them from
// quarantine after save has returned nil. After an error the next call continues. A crash between the two steps passes
// those records again. It first writes the entries that a full volume has deferred.
func (s *Spool) Replay(save func(records [][]byte) error) error {
	s.writeDeferred()
	files, err := os.ReadDir(s.cfg.Dir)
	if err != nil {
		return fmt.Errorf("spool: %w", err)
	}
	for _, file := range files {
		if !requestName.MatchString(file.Name()) {
			continue
		}
		name := filepath.Join(s.cfg.Dir, file.Name())
		request, err := readFile(name)
		if err != nil {
			return err
		}
		for ids := strings.Fields(string(request)); len(ids) > 0; {
			if ids, err = s.replaySome(ids, save); err != nil {
				return err
			}
		}
		if err := os.Remove(name); err != nil {
			return fmt.Errorf("spool: %w", err)
		}
	}
	return nil
}

// replaySome replays the first replayBytes of ids and returns the rest.
func (s *Spool) replaySome(ids []string, save func([][]byte) error) (rest []string, err error) {
	folder := filepath.Join(s.cfg.Dir, quarantineName)
	var records [][]byte
	var names []string
	for size := 0; len(ids) > 0 && size < replayBytes; ids = ids[1:] {
		if !entryID.MatchString(ids[0]) {
			continue
		}
		e, err := readEntry(s.cfg.Dir, ids[0])
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if e.Record != nil {
			records, names = append(records, e.Record), append(names, filepath.Join(folder, e.ID))
			size += len(e.Record)
		}
	}
	if len(records) == 0 {
		return ids, nil
	}
	// Records that cannot be removed would be saved again by every call.
	if err := unix.Access(folder, unix.W_OK); err != nil {
		return nil, fmt.Errorf("spool: %s: %w", folder, err)
	}
	if err := save(records); err != nil {
		return nil, err
	}
	for _, name := range names {
		err = errors.Join(err, os.Remove(name+".record"), os.Remove(name+".reason"))
	}
	return ids, errors.Join(err, syncDir(folder))
}
