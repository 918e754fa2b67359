package tls

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/tls/certstore"
)

// replica is a gateway's copy of the stored certificates, in memory and in a file. The file is the entries as JSON,
// with the bundles encrypted as in the database. It is not safe for concurrent use.
type replica struct {
	log   *slog.Logger
	store *certstore.Store
	file  string

	entries     map[string]entry
	digest      string
	reencrypted bool
	dirty       bool      // the file is out of date
	writeFailed time.Time // when writing it last failed
}

type entry struct {
	Version uuid.UUID `json:"version"`
	Bundle  []byte    `json:"bundle"`

	cert     *tls.Certificate
	schedule certstore.Schedule
}

// sync reads changes from the database and reports whether there were any.
func (r *replica) sync(ctx context.Context) (changed bool, err error) {
	defer r.writeFile()
	if !r.reencrypted {
		if err := r.store.Reencrypt(ctx); err != nil {
			return false, err
		}
		r.reencrypted = true
	}
	digest, err := r.store.Digest(ctx)
	if err != nil || digest == r.digest {
		return false, err
	}
	known := make([]uuid.UUID, 0, len(r.entries))
	for _, e := range r.entries {
		if e.cert != nil {
			known = append(known, e.Version)
		}
	}
	records, err := r.store.Records(ctx, known)
	if err != nil {
		return false, err
	}
	next := make(map[string]entry, len(records))
	for _, record := range records {
		e := r.entries[record.Name]
		delete(r.entries, record.Name)
		if record.Bundle != nil {
			e, r.dirty = r.decode(record.Name, entry{Version: record.Version, Bundle: record.Bundle}, e), true
		}
		e.schedule = record.Schedule
		next[record.Name] = e
	}
	r.dirty = r.dirty || len(r.entries) > 0 // those left were deleted
	r.entries, r.digest = next, digest
	return true, nil
}

// decode returns e with its certificate, or fallback if the bundle is unreadable.
func (r *replica) decode(name string, e, fallback entry) entry {
	var err error
	if e.cert, err = r.store.Decode(name, e.Bundle); err != nil {
		r.log.Error("cannot read a stored certificate; ignoring it", "name", name, "err", err)
		return fallback
	}
	return e
}

func (r *replica) readFile() {
	if r.file == "" {
		return
	}
	var stored map[string]entry
	text, err := os.ReadFile(r.file)
	if err == nil {
		err = errors.Join(json.Unmarshal(text, &stored), datadir.RemoveDrafts(r.file))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.log.Warn("cannot read the local copy of the certificates; loading them from the database", "file", r.file, "err", err)
	}
	r.entries = map[string]entry{}
	for name, e := range stored {
		if e.Bundle == nil {
			continue
		}
		if e = r.decode(name, e, entry{}); e.cert != nil {
			r.entries[name] = e
		}
	}
}

func (r *replica) writeFile() {
	if r.file == "" || !r.dirty || time.Since(r.writeFailed) < time.Minute {
		return
	}
	text, err := json.Marshal(r.entries)
	if err == nil {
		err = datadir.WriteFile(r.file, text, 0o600)
	}
	if r.dirty = err != nil; r.dirty {
		r.writeFailed = time.Now()
		r.log.Warn("cannot save the local copy of the certificates; will retry", "file", r.file, "err", err)
	}
}
