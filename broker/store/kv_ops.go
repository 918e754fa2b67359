package store

import (
	"math/big"
	"slices"
	"time"

	"github.com/queengate/queengate/wire"
)

// evaluate applies the single-key operations of a call to the entries, or none of them, and reports which. Operations on
// different keys are independent, so request order gives the results of any order by key.
func (tx *kvTx) evaluate(c *KVCall) bool {
	c.Results, c.Failed, c.Err = make([]wire.KVResult, len(c.Ops)), -1, nil
	before := tx.usage
	tx.undo = tx.undo[:0]
	for i := range c.Ops {
		op := &c.Ops[i]
		if op.Kind.Lists() {
			continue
		}
		c.Results[i] = tx.apply(op)
		if op.Required && c.Results[i].Reason != "" {
			c.Failed = i
			break
		}
	}
	if c.Failed < 0 {
		if c.Err = tx.admit(c, before); c.Err == nil {
			return true
		}
	}
	for _, e := range slices.Backward(tx.undo) {
		tx.entries[tx.index[e.kvName]] = e
	}
	tx.usage = before
	return false
}

// admit checks what a call has added. A tenant over its limit can still overwrite, shrink and delete.
func (tx *kvTx) admit(c *KVCall, before kvUsage) error {
	moreKeys, moreBytes := tx.usage.keys > before.keys, tx.usage.bytes > before.bytes
	switch {
	case tx.closed && len(tx.undo) > 0:
		return errClosed
	case moreKeys && c.MaxKeys != nil && tx.usage.keys > *c.MaxKeys:
		return kvQuotaError(wire.LimitKVRows, "keys", *c.MaxKeys, before.keys)
	case moreBytes && c.MaxBytes != nil && tx.usage.bytes > *c.MaxBytes:
		return kvQuotaError(wire.LimitKVBytes, "bytes", *c.MaxBytes, before.bytes)
	}
	if moreKeys {
		tx.maxKeys = c.MaxKeys
	}
	if moreBytes {
		tx.maxBytes = c.MaxBytes
	}
	return nil
}

func kvQuotaError(name, unit string, limit, used int64) error {
	e := wire.Errorf(wire.KVQuotaExceeded, "the plan allows %d %s in the key-value store and %d are in use; delete keys or let them expire", limit, unit, used)
	e.Limit = &wire.Limit{Name: name, Limit: float64(limit), Used: float64(used), Unit: unit}
	return e
}

func (tx *kvTx) entry(op *wire.KVOp, key string) *kvEntry {
	return &tx.entries[tx.index[kvName{op.Namespace, key}]]
}

func (tx *kvTx) apply(op *wire.KVOp) wire.KVResult {
	switch op.Kind {
	case wire.LockAcquire:
		return tx.acquire(op)
	case wire.LockRenew, wire.LockRelease:
		return tx.renewOrRelease(op)
	}
	e := tx.entry(op, op.Key)
	current := wire.KVResult{KVRow: e.row, Reason: unmet(op.Expect, e.row.Version)}
	if current.Reason != "" {
		return current
	}
	switch op.Kind {
	case wire.KVPut, wire.KVPutIfAbsent:
		return tx.put(e, op.Value, tx.expiry(op))
	case wire.KVIncr:
		return tx.incr(e, op)
	case wire.KVDelete:
		if e.row.Version != 0 {
			tx.set(e, wire.KVRow{})
		} else if op.Expect == nil {
			current.Reason = wire.KVAbsent
		}
	}
	return current
}

// unmet returns why a key at version does not meet an expectation, or "".
func unmet(expect *int64, version int64) wire.KVReason {
	switch {
	case expect == nil || *expect == version:
		return ""
	case *expect == 0:
		return wire.KVExists
	case version == 0:
		return wire.KVAbsent
	}
	return wire.KVOtherVersion
}

func (tx *kvTx) expiry(op *wire.KVOp) time.Time {
	if op.TTL == 0 {
		return time.Time{}
	}
	return tx.now.Add(op.TTL)
}

// set replaces the row of an entry; the zero row deletes it.
func (tx *kvTx) set(e *kvEntry, row wire.KVRow) {
	tx.undo = append(tx.undo, *e)
	if e.size > 0 {
		tx.usage = kvUsage{tx.usage.keys - 1, tx.usage.bytes - int64(e.size)}
	}
	e.row, e.size, e.dirty = row, 0, true
	if row.Version != 0 {
		e.size = int32(len(e.namespace) + len(e.key) + len(row.Value))
		tx.usage = kvUsage{tx.usage.keys + 1, tx.usage.bytes + int64(e.size)}
	}
}

func (tx *kvTx) put(e *kvEntry, value []byte, expires time.Time) wire.KVResult {
	// Copy value: its caller may reuse that memory before other calls of the batch have returned this row.
	row := wire.KVRow{Key: e.key, Value: slices.Clone(value), Version: tx.versions[0], ExpiresAt: expires, CreatedAt: tx.now, UpdatedAt: tx.now}
	tx.versions = tx.versions[1:]
	if e.row.Version != 0 {
		row.CreatedAt = e.row.CreatedAt
	}
	tx.set(e, row)
	return wire.KVResult{KVRow: row}
}

func (tx *kvTx) incr(e *kvEntry, op *wire.KVOp) wire.KVResult {
	current := e.row
	if current.Version == 0 {
		current.Value, current.ExpiresAt = []byte("0"), tx.expiry(op)
	}
	n := wire.ParseDecimal(current.Value)
	if n == nil {
		return wire.KVResult{KVRow: current, Reason: wire.KVNotANumber}
	}
	sum := new(big.Rat).Add(n, op.Delta)
	value := wire.FormatDecimal(sum)
	if value == nil || op.Min != nil && sum.Cmp(op.Min) < 0 || op.Max != nil && sum.Cmp(op.Max) > 0 {
		return wire.KVResult{KVRow: current, Reason: wire.KVOutOfBounds}
	}
	return tx.put(e, value, current.ExpiresAt)
}

// acquire takes the lowest free permit, unless the owner has one.
func (tx *kvTx) acquire(op *wire.KVOp) wire.KVResult {
	var free *kvEntry
	var holders []wire.KVRow
	for slot := range op.Limit {
		switch e := tx.entry(op, wire.PermitKey(op.Key, slot)); {
		case e.ownedBy(op.Owner):
			// The token stays valid, but the caller counts its TTL from now.
			if row := e.row; !row.ExpiresAt.IsZero() && row.ExpiresAt.Before(tx.expiry(op)) {
				row.ExpiresAt, row.UpdatedAt = tx.expiry(op), tx.now
				tx.set(e, row)
			}
			return wire.KVResult{KVRow: e.row, Already: true}
		case e.row.Version != 0:
			holders = append(holders, e.row)
		case free == nil:
			free = e
		}
	}
	if free == nil {
		return wire.KVResult{Reason: wire.LockHeld, Rows: holders}
	}
	return tx.put(free, wire.PermitValue(op.Owner), tx.expiry(op))
}

func (e *kvEntry) ownedBy(owner string) bool {
	return owner != "" && e.row.Version != 0 && e.row.Owner() == owner
}

func (tx *kvTx) renewOrRelease(op *wire.KVOp) wire.KVResult {
	e := tx.entry(op, wire.PermitKey(op.Key, op.Slot))
	switch current := e.row.Version == *op.Expect; {
	case e.row.Version == 0:
		return wire.KVResult{Reason: wire.LockLost}
	case op.Kind == wire.LockRelease && current:
		tx.set(e, wire.KVRow{})
		return wire.KVResult{}
	case op.Kind == wire.LockRenew && (current || e.ownedBy(op.Owner)): // the owner may have missed its last token
		return tx.put(e, wire.PermitValue(e.row.Owner()), tx.expiry(op))
	}
	return wire.KVResult{Reason: wire.LockLost, Rows: []wire.KVRow{e.row}}
}
