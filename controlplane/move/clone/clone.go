// Package clone rewrites the chunks of an export file, so that they can be imported beside the cluster that they came from.
// The cell replaces the tenant's id and the numeric ids in every import. A copy also needs new UUIDs, which are unique in a
// cell, and its payloads must be encrypted for its own tenant id.
package clone

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/protocol/movewire"
)

// Rewriter takes two passes over a file, because the queues and partitions come after their messages.
type Rewriter struct {
	mask       uuid.UUID
	queues     map[int64]string // names by id
	partitions map[int64]int64  // ids of their queues
	byUID      map[uuid.UUID]int64
}

// New returns a rewriter for one import.
func New() *Rewriter {
	return &Rewriter{mask: uuid.New(), queues: map[int64]string{}, partitions: map[int64]int64{}, byUID: map[uuid.UUID]int64{}}
}

// Index is the first pass. It notes the queue of each partition.
func (r *Rewriter) Index(c *movewire.Chunk) error {
	if c.Table != "queues" && c.Table != "log_partitions" {
		return nil
	}
	arrays, err := literals(c)
	if err != nil {
		return err
	}
	values := func(name string) []string {
		if i := columnIndex(c, name); i >= 0 {
			return movewire.ArrayElements(arrays[i])
		}
		return nil
	}
	ids, names, uids, queues := values("id"), values("name"), values("uid"), values("queue_id")
	if len(names) != len(ids) || len(uids) != len(ids) || c.Table != "queues" && len(queues) != len(ids) {
		return errMalformed(c)
	}
	for i := range ids { // the cell refuses values that do not parse
		id, _ := strconv.ParseInt(ids[i], 10, 64)
		if c.Table == "queues" {
			r.queues[id] = names[i]
			continue
		}
		r.partitions[id], _ = strconv.ParseInt(queues[i], 10, 64)
		uid, _ := uuid.Parse(uids[i])
		r.byUID[uid] = id
	}
	return nil
}

// Rewrite is the second pass. It changes c, and reports whether the copy needs it. reencrypt must overwrite each envelope's Data.
func (r *Rewriter) Rewrite(c *movewire.Chunk, reencrypt func([]movewire.Envelope) error) (keep bool, _ error) {
	switch {
	case c.Table == "redrives": // a running one would empty the copy's dead letters, and an unbilled one would be charged twice
		return false, nil
	case c.Encoding == movewire.EncodingColumns:
		if err := reencryptColumnTexts(c, reencrypt); err != nil {
			return false, err
		}
		return true, r.rewriteColumns(c)
	}
	if err := r.rewriteDeletes(c); err != nil {
		return false, err
	}
	return true, r.rewriteRows(c, reencrypt)
}

// keptUUIDs name things that the copy shares with its original. dead_letter_id is part of a replayed message's transaction id.
var keptUUIDs = []string{"message_id", "dead_letter_id", "broker_id"}

func replaced(c movewire.Column) bool { return c.Type == "uuid" && !slices.Contains(keptUUIDs, c.Name) }

// replace maps UUIDs one to one, so references stay intact. It keeps the version, the variant and the time of a UUIDv7.
func (r *Rewriter) replace(id uuid.UUID) uuid.UUID {
	if id != uuid.Nil {
		for i := 9; i < len(id); i++ {
			id[i] ^= r.mask[i]
		}
	}
	return id
}

func (r *Rewriter) rewriteColumns(c *movewire.Chunk) error {
	arrays, err := literals(c)
	if err != nil {
		return err
	}
	for i, column := range c.Columns {
		if !replaced(column) {
			continue
		}
		values := movewire.ArrayElements(arrays[i])
		for k, value := range values {
			if id, err := uuid.Parse(value); err == nil {
				values[k] = r.replace(id).String()
			} else if value != "NULL" {
				return errMalformed(c)
			}
		}
		arrays[i] = "{" + strings.Join(values, ",") + "}"
	}
	data, err := json.Marshal(arrays)
	c.SetData(data)
	return err
}

func (r *Rewriter) rewriteDeletes(c *movewire.Chunk) (err error) {
	for i := range c.Deletes {
		var key map[string]json.RawMessage
		if json.Unmarshal(c.Deletes[i], &key) != nil {
			return errMalformed(c)
		}
		for _, column := range c.Columns {
			var id uuid.UUID
			if replaced(column) && json.Unmarshal(key[column.Name], &id) == nil {
				key[column.Name] = strconv.AppendQuote(nil, r.replace(id).String())
			}
		}
		if c.Deletes[i], err = json.Marshal(key); err != nil {
			return err
		}
	}
	return nil
}

func (r *Rewriter) rewriteRows(c *movewire.Chunk, reencrypt func([]movewire.Envelope) error) error {
	var rows []row
	if !movewire.EachCopyRow(c.Data, len(c.Columns), func(values [][]byte) { rows = append(rows, row{c, slices.Clone(values)}) }) {
		return errMalformed(c)
	}
	if err := r.reencryptRows(rows, reencrypt); err != nil {
		return err
	}
	if err := reencryptRowTexts(c, rows, reencrypt); err != nil {
		return err
	}
	data := append(make([]byte, 0, len(c.Data)), movewire.CopyHeader...)
	for _, row := range rows {
		for i, value := range row.values {
			if len(value) == len(uuid.Nil) && replaced(c.Columns[i]) {
				id := r.replace(uuid.UUID(value))
				copy(value, id[:])
			}
		}
		data = movewire.AppendCopyRow(data, row.values)
	}
	c.SetData(append(data, movewire.CopyTrailer...))
	return nil
}

// literals returns the array literal of each column.
func literals(c *movewire.Chunk) (arrays []string, _ error) {
	if json.Unmarshal(c.Data, &arrays) != nil || len(arrays) != len(c.Columns) {
		return nil, errMalformed(c)
	}
	return arrays, nil
}

func columnIndex(c *movewire.Chunk, name string) int {
	return slices.IndexFunc(c.Columns, func(column movewire.Column) bool { return column.Name == name })
}

func errMalformed(c *movewire.Chunk) error {
	return fmt.Errorf("table %q: the rows are malformed", c.Table)
}
