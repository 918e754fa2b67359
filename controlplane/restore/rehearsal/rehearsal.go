// Package rehearsal checks whether restored databases are whole. It connects to nothing but those databases, and only reads them.
package rehearsal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/controlplane/secrets"
)

// ErrDamaged means that a part of the backup is missing or unreadable. ErrDifferences means that all of it is readable, but
// that a restore would need `queengate reconcile`.
var (
	ErrDamaged     = errors.New("the backup is not whole")
	ErrDifferences = errors.New("the backup is readable, but the control database and the cells disagree")
)

// Options name the restored databases and the saved keys.
type Options struct {
	Control     string            // address
	Cells       map[string]string // addresses by slug; one cell may default to Control
	PayloadKeys *seal.Ring
	StorageKeys [][]byte
	// CheckSchema fails unless the database has the whole control or cell schema.
	CheckSchema func(ctx context.Context, conn *pgx.Conn, control bool) error
}

// report prints the result of each check as it ends.
type report struct {
	out    io.Writer
	failed bool
}

func (r *report) add(subject, fact string, err error) (ok bool) {
	if err != nil {
		r.failed = true
		fmt.Fprintf(r.out, "FAILED  %s: %v\n", subject, err)
	} else {
		fmt.Fprintf(r.out, "ok      %s: %s\n", subject, fact)
	}
	return err == nil
}

// Run writes a report to out, and returns nil if the backup is whole.
func Run(ctx context.Context, out io.Writer, o Options) error {
	const subject = "control database"
	r := &report{out: out}
	control, err := open(ctx, o.Control)
	if err != nil {
		return fmt.Errorf("%s: %w", subject, err)
	}
	defer control.Close()
	if fact, err := o.checkTables(ctx, control, true); !r.add(subject, fact, err) {
		return ErrDamaged
	}
	var slugs []string
	var lastUsed *time.Time
	var holdsCell bool
	err = control.QueryRow(ctx, `SELECT ARRAY(SELECT slug::text FROM queengate.cells WHERE status <> 'dead' ORDER BY 1),
		(SELECT to_timestamp(max(heartbeat) / 1000) FROM queengate.incarnation_heartbeats), to_regnamespace('queen') IS NOT NULL`).Scan(&slugs, &lastUsed, &holdsCell)
	if err != nil {
		return fmt.Errorf("list the cells: %w", err)
	}
	for _, slug := range slices.Sorted(maps.Keys(o.Cells)) {
		if !slices.Contains(slugs, slug) {
			return fmt.Errorf("--cell %s: the control database lists only the cells %q", slug, slugs)
		}
	}
	if lastUsed != nil {
		r.add(subject, "a gateway last used it at "+lastUsed.UTC().Format(time.RFC3339), nil)
	}
	for _, kind := range secrets.Kinds {
		fact, err := checkSecrets(ctx, control, kind, o.StorageKeys)
		r.add(subject, fact, err)
	}

	var unnamed string // the address of the one cell that was not given
	if holdsCell && len(o.Cells) == len(slugs)-1 && !slices.Contains(slices.Collect(maps.Values(o.Cells)), o.Control) {
		unnamed = o.Control
	}
	cells := map[string]*pgxpool.Pool{}
	for _, slug := range slugs {
		subject, address := "cell "+slug, cmp.Or(o.Cells[slug], unnamed)
		if address == "" {
			r.add(subject, "", fmt.Errorf("no restored database was given; add --cell %s=ADDRESS", slug))
			continue
		}
		db, err := open(ctx, address)
		if err != nil {
			r.add(subject, "", err)
			continue
		}
		defer db.Close()
		if fact, err := o.checkTables(ctx, db, false); r.add(subject, fact, err) {
			cells[slug] = db
			fact, err = checkUse(ctx, db)
			r.add(subject, fact, err)
			checkMessages(ctx, r, subject, db, o.PayloadKeys)
		}
	}
	agree := len(cells) == len(slugs) && compare(ctx, r, control, cells)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case r.failed:
		return ErrDamaged
	case !agree:
		return ErrDifferences
	}
	return nil
}

// checkUse fails for a cell's database that was only migrated, which would pass every other check.
func checkUse(ctx context.Context, db *pgxpool.Pool) (fact string, err error) {
	var at *time.Time
	// Releases before 0.6.0 wrote no heartbeat.
	err = db.QueryRow(ctx, `SELECT coalesce((SELECT written_at FROM queen.heartbeat), (SELECT max(last_write_at) FROM queen.log_partitions))`).Scan(&at)
	if at == nil {
		return "", cmp.Or(err, errors.New("no broker has ever used this database; check that it is the restored one"))
	}
	return "a broker last wrote to it at " + at.UTC().Format(time.RFC3339), nil
}

// tally counts the values of one kind, and keeps the first failure.
type tally struct {
	read, failed int64
	first        error
}

func (t *tally) fail(n int64, where string, err error) {
	if t.failed += n; t.first == nil {
		t.first = fmt.Errorf("%s: %w", where, err)
	}
}

// result describes the tally of a query that ended with err.
func (t *tally) result(what string, err error) (string, error) {
	if err != nil {
		return "", fmt.Errorf("cannot read the %s: %w", what, err)
	} else if t.first != nil {
		return "", fmt.Errorf("%d of %d %s are unreadable, such as %w", t.failed, t.read, what, t.first)
	}
	return fmt.Sprintf("%s read: %d", what, t.read), nil
}
