package plans

import (
	"bytes"
	"iter"
	"maps"
	"slices"
)

// rawRows holds unparsed rows by statement. A full reload compares them to find what has changed. The snapshot file stores them,
// so its rows are parsed like those of the database, and both fail closed alike. See upgrade for how a statement may change
// between releases. Once built, rawRows are immutable, and successors share the unchanged shards.
type rawRows map[string]rawTable

// rawTable holds a statement's rows, concatenated by the shard of their key. That takes less than half the memory of an entry per key.
// Readers of the snapshot file, in every release, accept any grouping.
type rawTable map[string][]byte

func shardName(key string) string { return nameOfShard(int(shardOf(key))) }

func nameOfShard(i int) string { return string([]byte{byte(i)}) }

func (t rawTable) add(key string, row []byte) {
	name := shardName(key)
	shard := t[name]
	if len(row) > cap(shard)-len(shard) {
		shard = slices.Grow(shard, len(shard)) // append's smaller steps would allocate twice as much
	}
	t[name] = append(shard, row...)
}

// emptyLike returns a table with room for a little more than the rows of t.
func (t rawTable) emptyLike() rawTable {
	empty := make(rawTable, len(t))
	for name, shard := range t {
		empty[name] = make([]byte, 0, len(shard)+len(shard)/64)
	}
	return empty
}

// trim releases excess capacity.
func (t rawTable) trim() {
	for name, shard := range t {
		if cap(shard)-len(shard) > len(shard)/16 {
			t[name] = bytes.Clone(shard)
		}
	}
}

// eachRow iterates over the keys and rows of a shard, which the database has sent or parse has accepted.
func eachRow(shard []byte) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		var row savedRow
		for rows := shard; len(rows) > 0; {
			rest, err := row.read(rows)
			if err != nil || !yield(row.columns[0].text(), slices.Clip(rows[:len(rows)-len(rest)])) {
				return
			}
			rows = rest
		}
	}
}

// regroup sorts the rows of a snapshot file into this process's shards.
func (r rawRows) regroup() {
	for sql, saved := range r {
		table := rawTable{}
		for name, rows := range saved {
			for key, row := range eachRow(rows) {
				table.add(key, row)
			}
			delete(saved, name)
		}
		table.trim()
		r[sql] = table
	}
}

// replace returns a successor that has the rows of found instead of those that ch names.
func (r rawRows) replace(ch *changes, found rawRows) rawRows {
	next := maps.Clone(r)
	_, queries := newQueries(ch)
	for _, q := range queries {
		table, affected := maps.Clone(r[q.sql]), map[string]bool{}
		for key := range q.keys {
			affected[shardName(key)] = true
		}
		for name := range affected {
			added := found[q.sql][name]
			kept := make([]byte, 0, len(table[name])+len(added))
			for key, row := range eachRow(table[name]) {
				if !q.keys[key] {
					kept = append(kept, row...)
				}
			}
			table[name] = append(kept, added...)
		}
		next[q.sql] = table
	}
	return next
}

// grants lists the statements whose new rows remove no rights. A new row of any other statement, such as a revocation, is
// assumed to remove some.
var grants = map[string]bool{
	sqlTenants: true, sqlCells: true, sqlPlans: true, sqlClusters: true, sqlOperators: true, sqlRoles: true, sqlKeys: true,
	sqlDomains: true, sqlRestrictedKeys: true, sqlCellDatabases: true, sqlIssuerExtras: true,
	sqlLaterPlanLimits: true, sqlStorageBlocks: true, sqlKeyByteRates: true,
}

// difference is the result of comparing two versions of the rows.
type difference struct {
	changes
	differs bool
	revokes bool // a right may have been removed
}

// compare finds the keys whose rows differ in next. If r is nil, anything may.
func (r rawRows) compare(next rawRows) (d difference) {
	if r == nil {
		return difference{changes{all: true}, true, true}
	}
	_, queries := newQueries(&changes{all: true})
	before, after := map[string][]byte{}, map[string][]byte{}
	for _, q := range queries {
		note := func(key string, revokes bool) {
			d.add(q.kind, key)
			d.differs, d.revokes = true, d.revokes || revokes
		}
		old, table := r[q.sql], next[q.sql]
		for i := range mapShards {
			name := nameOfShard(i)
			if bytes.Equal(old[name], table[name]) {
				continue
			}
			indexRows(before, old[name])
			indexRows(after, table[name])
			for key, rows := range before {
				if !bytes.Equal(rows, after[key]) {
					note(key, true)
				}
			}
			for key := range after {
				if before[key] == nil {
					note(key, !grants[q.sql])
				}
			}
		}
	}
	return d
}

// indexRows replaces the contents of index with a shard's rows by key.
func indexRows(index map[string][]byte, shard []byte) {
	clear(index)
	for key, row := range eachRow(shard) {
		if earlier := index[key]; earlier != nil {
			row = append(earlier, row...)
		}
		index[key] = row
	}
}
