package cell

import (
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/internal/pg"
)

// The sources of queen.stored_values that are no error texts.
const (
	sourceKV     = "kv"
	sourceTraces = "message_traces"
)

// storedValue is a row of queen.stored_values.
type storedValue struct {
	seal.Value
	source string
	place  pgtype.TID
}

// ValueCounts says what a pass over a tenant's KV values, error texts and trace data has done.
type ValueCounts struct {
	Tenant   uuid.UUID
	Selected int64 // values that needed a change
	Changed  int64 // the others were in use, or could not be decrypted
}

// valueRule decides on one value. If it selects the value, replacement is stored instead; nil deletes a KV value.
// With an error, the value is counted as selected and stays.
type valueRule func(v *storedValue) (replacement []byte, selected bool, err error)

// EncryptValues encrypts, with the active key, the values of encrypting tenants that are plaintext or have another key.
// Brokers may be running. It returns the tenants that had such values, and can be repeated.
func EncryptValues(ctx context.Context, pool *pgxpool.Pool, keys *seal.Ring) ([]ValueCounts, error) {
	active, ok := keys.Active()
	if !ok {
		return nil, seal.ErrNoKey
	}
	const mayStart = `SELECT NOT EXISTS (SELECT FROM queen.tenants WHERE encrypts AND NOT queen.seals_values(tenant_id))`
	var upgraded bool
	if err := pool.QueryRow(ctx, mayStart).Scan(&upgraded); err != nil {
		return nil, fmt.Errorf("look for old brokers: %w", err)
	}
	if !upgraded {
		return nil, errors.New("a broker of 0.11.0 has run within the last three minutes; finish the upgrade, and try again")
	}
	if _, err := pool.Exec(ctx, `UPDATE queen.tenants SET kv_sealed = true WHERE encrypts AND NOT kv_sealed`); err != nil {
		return nil, fmt.Errorf("close KV to old brokers: %w", err)
	}
	return rewriteValues(ctx, pool, true, func(v *storedValue) ([]byte, bool, error) {
		if id, ok := v.Key(); ok && id == active {
			return nil, false, nil
		}
		plain, err := seal.OpenValue(keys, &v.Value)
		if err != nil {
			return nil, true, err
		}
		sealed, err := v.seal(keys, plain)
		return sealed, true, err
	})
}

func (v *storedValue) seal(keys *seal.Ring, plain []byte) ([]byte, error) {
	sealText := seal.SealError
	switch v.source {
	case sourceKV:
		return seal.SealKV(keys, v.Tenant, v.KVName, plain)
	case sourceTraces:
		sealText = seal.SealText
	}
	text, err := sealText(keys, v.Tenant, string(plain))
	return []byte(text), err
}

// DecryptValues stores all values as plaintext, so that brokers of 0.11.0 can read them. No broker may be running.
func DecryptValues(ctx context.Context, pool *pgxpool.Pool, keys *seal.Ring) ([]ValueCounts, error) {
	all, err := rewriteValues(ctx, pool, true, func(v *storedValue) ([]byte, bool, error) {
		_, sealed := v.Key()
		plain, err := seal.OpenValue(keys, &v.Value)
		return plain, sealed, err
	})
	if err != nil {
		return nil, err
	}
	unfinished := []uuid.UUID{}
	for _, counts := range all {
		if counts.Changed < counts.Selected {
			unfinished = append(unfinished, counts.Tenant)
		}
	}
	_, err = pool.Exec(ctx, `UPDATE queen.tenants SET kv_sealed = false WHERE kv_sealed AND tenant_id <> ALL ($1)`, unfinished)
	return all, err
}

// rewriteValues applies a rule to the values of all encrypting tenants, and returns those tenants of which it has selected some.
// Without write, it only counts.
func rewriteValues(ctx context.Context, pool *pgxpool.Pool, write bool, rule valueRule) (all []ValueCounts, _ error) {
	rows, _ := pool.Query(ctx, `SELECT tenant_id FROM queen.tenants WHERE encrypts ORDER BY 1`) // CollectRows reports the error
	tenants, err := pgx.CollectRows(rows, pgx.RowTo[uuid.UUID])
	if err != nil {
		return nil, fmt.Errorf("list encrypting clusters: %w", err)
	}
	for _, tenant := range tenants {
		counts := ValueCounts{Tenant: tenant}
		err := eachValuePage(ctx, pool, tenant, func(page []storedValue) error {
			writes := counts.applyRule(page, rule)
			if !write || writes.Len() == 0 {
				return nil
			}
			return pool.SendBatch(ctx, writes).Close()
		})
		if err != nil {
			return nil, fmt.Errorf("values of %s: %w", tenant, err)
		}
		if counts.Selected > 0 {
			all = append(all, counts)
		}
	}
	return all, nil
}

// applyRule counts the selected values, and returns the statements that replace them and count the changes.
func (c *ValueCounts) applyRule(page []storedValue, rule valueRule) *pgx.Batch {
	var writes pgx.Batch
	for i := range page {
		v := &page[i]
		replacement, selected, err := rule(v)
		if selected {
			c.Selected++
		}
		if !selected || err != nil {
			continue
		}
		replace := writes.Queue(`SELECT queen.replace_value($1, $2, $3, $4, $5)`, v.Tenant, v.source, v.place, v.Stored, replacement)
		replace.QueryRow(func(row pgx.Row) error {
			var changed bool
			err := row.Scan(&changed)
			if changed {
				c.Changed++
			}
			return err
		})
	}
	return &writes
}

// eachValuePage reads a tenant's values in one snapshot, which stays open while visit runs.
func eachValuePage(ctx context.Context, pool *pgxpool.Pool, tenant uuid.UUID, visit func([]storedValue) error) error {
	return pg.Tx(ctx, pool, func(tx pgx.Tx) error {
		const declare = `DECLARE stored NO SCROLL CURSOR FOR SELECT source, place, coalesce(name, ''), value FROM queen.stored_values($1)`
		if _, err := tx.Exec(ctx, declare, tenant); err != nil {
			return err
		}
		for {
			rows, _ := tx.Query(ctx, `FETCH 200 FROM stored`, pgx.QueryExecModeDescribeExec) // CollectRows reports the error
			page, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (v storedValue, err error) {
				var name []byte
				err = row.Scan(&v.source, &v.place, &name, &v.Stored)
				v.Tenant, v.KVName = tenant, string(name)
				return v, err
			})
			if err != nil || len(page) == 0 {
				return err
			}
			if err := visit(page); err != nil {
				return err
			}
		}
	})
}
