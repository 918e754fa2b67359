package dedupindex

import (
	"context"
	"encoding/binary"
	"math"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/queengate/queengate/broker/internal/dedup"
)

// sizeRatio is how many times as large as all later runs together a run must be, or else they are merged. A higher ratio means fewer
// runs to search, and more WAL.
const sizeRatio = 3

// planMerge begins a merge of the newest runs, if one is due among those that no merge includes yet.
func (x *index) planMerge() {
	free := x.ready
	if n := len(x.merging); n > 0 {
		free = x.ready[x.firstAfter(x.merging[n-1].End):]
	}
	first, newer := len(free), int64(0)
	for i, r := range slices.Backward(free) {
		if blocks(free[len(free)-1].End, r.Base) > dedup.BlockMask {
			break
		}
		if r.Entries <= sizeRatio*newer+pageEntries {
			first = i
		}
		newer += r.Entries
	}
	if first >= len(free)-1 {
		return
	}
	merged := run{Base: free[first].Base, MergedTo: -1, Merging: true}
	var keys dedup.Ranges
	for _, r := range free[first:] {
		merged.End, merged.Newest, keys = r.End, later(merged.Newest, r.Newest), keys.Union(dedup.Decode(nil, r.IDRanges))
	}
	merged.IDRanges = keys.Append(nil)
	x.merging = append(x.merging, merged)
}

// blocks returns the number of an offset's block in a run that starts at base.
func blocks(offset, base int64) int64 { return offset/dedup.BlockOffsets - base/dedup.BlockOffsets }

// firstAfter returns the position of the first ready run that ends after an offset.
func (x *index) firstAfter(offset int64) int {
	if i := slices.IndexFunc(x.ready, func(r run) bool { return r.End > offset }); i >= 0 {
		return i
	}
	return len(x.ready)
}

// continueMerge adds about budget entries to the merge with the fewest offsets, and returns how many it has read. It leaves out the
// entries of purged hashes. A complete merge replaces its sources.
func (x *index) continueMerge(ctx context.Context, budget int64) (read int64, err error) {
	smallest := 0
	for i, r := range x.merging {
		if r.End-r.Base < x.merging[smallest].End-x.merging[smallest].Base {
			smallest = i
		}
	}
	merged := &x.merging[smallest]
	from, to := x.firstAfter(merged.Base-1), x.firstAfter(merged.End)
	total := int64(1)
	for _, r := range x.ready[from:to] {
		total += r.Entries
	}
	var entries []int64
	upTo := int64(math.MaxInt64)
	for _, r := range slices.Backward(x.ready[from:to]) {
		next, complete, err := x.readSource(ctx, &r, merged, budget*r.Entries/total/pageEntries+2)
		if err != nil {
			return 0, err
		}
		if !complete {
			upTo = min(upTo, next[len(next)-1])
		}
		entries, read = mergeSorted(entries, next), read+int64(len(next))
	}
	firstKept := blocks(x.start, merged.Base)
	entries = slices.DeleteFunc(entries, func(e int64) bool { return e <= merged.MergedTo || e > upTo || e&dedup.BlockMask < firstKept })
	merged.MergedTo, merged.Merging = upTo, upTo < math.MaxInt64
	if err := x.write(ctx, merged, slices.Compact(entries)); err != nil || merged.Merging {
		return read, err
	}
	_, err = x.tx.Exec(ctx, `UPDATE queen.dedup_runs SET state = 'obsolete'
WHERE partition_id = $1 AND end_offset BETWEEN $2 AND $3 AND state = 'ready' AND (base_offset, end_offset) <> ($2, $3)`, x.partition, merged.Base, merged.End)
	x.ready = slices.Replace(x.ready, from, to, *merged)
	x.merging = slices.Delete(x.merging, smallest, smallest+1)
	return read, err
}

// readSource returns the entries of a source's next pages, with the block numbers of the merged run. complete reports that it has no more.
func (x *index) readSource(ctx context.Context, source, merged *run, pages int64) (entries []int64, complete bool, err error) {
	shift := blocks(source.Base, merged.Base)
	rows, _ := x.tx.Query(ctx, `SELECT array_send(entries) FROM queen.dedup_pages
WHERE partition_id = $1 AND run_end = $2 AND run_base = $3 AND last_entry > $4 ORDER BY last_entry LIMIT $5`,
		x.partition, source.End, source.Base, merged.MergedTo-shift, pages)
	var page pgtype.DriverBytes
	tag, err := pgx.ForEachRow(rows, []any{&page}, func() error {
		// The binary form of an array has a header of 20 bytes, and a length of 4 before each element.
		for rest := page[20:]; len(rest) >= 12; rest = rest[12:] {
			entries = append(entries, int64(binary.BigEndian.Uint64(rest[4:]))+shift)
		}
		return nil
	})
	return entries, tag.RowsAffected() < pages, err
}

func mergeSorted(a, b []int64) []int64 {
	all := make([]int64, 0, len(a)+len(b))
	for len(a) > 0 && len(b) > 0 {
		if a[0] <= b[0] {
			all, a = append(all, a[0]), a[1:]
		} else {
			all, b = append(all, b[0]), b[1:]
		}
	}
	return append(append(all, a...), b...)
}
