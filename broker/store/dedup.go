package store

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/internal/pg"
)

// SidecarRow is one row of the hash sidecar.
type SidecarRow struct {
	Base, End int64
	CreatedAt time.Time
	Hashes    []byte // 16 × (End-Base+1); valid during the call only
	IDRanges  []byte // as in Segment; valid during the call only
}

// appendHashes appends an element of queen.push_bundle's p_hashes, whose comment has the format.
func appendHashes(dst, hashes, idRanges []byte, matches []Dup) []byte {
	dst = append(dst, hashes...)
	if len(matches) > 0 {
		dst = append(dst, 'm')
		for _, m := range matches {
			dst = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(dst, uint32(m.Frame)), uint64(m.Offset))
		}
	} else if len(idRanges) > 0 {
		dst = append(append(dst, 'r'), idRanges...)
	}
	return dst
}

// skewSlack widens the window of a hydration: the window of a later probe begins earlier than the one read here when
// the database's clock steps back in between.
const skewSlack = 5 * time.Second

// No lock. Index: log_txns_pkey from the row that covers the page's first offset, which is within the window. One snapshot serves the
// partition row and the sidecar rows, and a push commits both together: every row up to the page's end is among them.
// The lateral join keeps the index's order, where an outer ORDER BY would sort the page again.
var sidecar = hotStatement("sidecar", `SELECT p.last_offset, page.last, t.*, r.end_offset IS NOT NULL
FROM queen.log_partitions p
CROSS JOIN LATERAL (SELECT queen.window_start(p.id, greatest($2::bigint + 1, p.txns_start), p.last_offset,
  greatest(now(), p.last_created_at) - $3::bigint * interval '1 microsecond') AS first OFFSET 0) w
LEFT JOIN LATERAL (
  SELECT r.end_offset, r.newest_at, r.id_ranges FROM queen.dedup_runs r
  WHERE $7::bigint BETWEEN 1 AND p.last_offset - w.first
    AND r.partition_id = p.id AND r.state = 'ready' AND w.first BETWEEN r.base_offset AND r.end_offset
  ORDER BY r.end_offset LIMIT 1) r ON true
CROSS JOIN LATERAL (SELECT coalesce(r.end_offset, least(p.last_offset, w.first - 1 + $5::bigint)) AS last) page
LEFT JOIN LATERAL (
  SELECT w.first, r.end_offset, r.newest_at, r.id_ranges, NULL::bytea WHERE r.end_offset IS NOT NULL
  UNION ALL (
  SELECT t.base_offset, t.end_offset, t.created_at, t.id_ranges,
    CASE WHEN $6::bigint > 0 AND t.id_ranges >= '\x01' AND t.created_at < p.last_created_at - $6 * interval '1 microsecond' THEN NULL ELSE t.hashes END
  FROM queen.log_txns t
  WHERE r.end_offset IS NULL AND t.partition_id = p.id AND t.end_offset >= w.first AND t.base_offset <= page.last
    AND t.base_offset >= coalesce((
      SELECT c.base_offset FROM queen.log_txns c
      WHERE c.partition_id = $1 AND c.base_offset <= w.first ORDER BY c.base_offset DESC LIMIT 1), 0)
  ORDER BY t.base_offset)) t ON true
WHERE p.id = $1 AND queen.owns_queue($4::uuid, p.queue_id)`, false)

var searchIndex = hotStatement("search dedup index",
	`SELECT * FROM queen.search_dedup_index($4::uuid, $1, $3, $2::bigint + 1, $5, $6)`, false)

// SidecarRead selects the hashes of a partition.
type SidecarRead struct {
	Tenant    uuid.UUID
	Partition int64
	Window    time.Duration
	After     int64       // only rows with a higher end offset; -1: all
	Page      *dedup.Page // nil: the whole window
}

// Sidecar reads hashes, oldest first, without a lock. It returns the partition's last offset as of the same snapshot: every row up
// to it that the window holds was given to each. A push may then offer it as Verified, since rows are immutable and only purged.
// A partition that does not exist has no rows and ends at -1. The read obeys ctx; on an error what each saw is a
// prefix and vouches for nothing.
func (s *Store) Sidecar(ctx context.Context, r SidecarRead, each func(SidecarRow)) (upTo Watermark, err error) {
	upTo.Offset = -1
	conn, err := s.acquire(ctx, sidecar.op)
	if err != nil {
		return upTo, err
	}
	defer conn.Release()
	page, window := r.Page, r.Window
	if page == nil {
		page = &dedup.Page{Offsets: 1 << 60}
	}
	if !page.ExactWindow {
		window += skewSlack
	}
	c := newCall()
	defer c.release()
	c.int8(r.Partition)
	c.int8(r.After)
	c.int8(window.Microseconds())
	c.uuid(r.Tenant)
	if page.Lookup != nil {
		return Watermark{r.After, pg.IncarnationOf(conn.Conn())}, lookUp(ctx, conn.Conn(), c, page.Lookup)
	}
	c.int8(page.Offsets)
	c.int8(page.SkipOrdered.Microseconds())
	c.int8(page.SkipIndexed)
	last := int64(-1)
	err = runOn(ctx, conn.Conn(), sidecar, c, func(row [][]byte) {
		last = asInt8(row[1])
		page.Remaining, page.Indexed = asInt8(row[0])-last, asBool(row[7])
		if row[2] != nil {
			each(SidecarRow{Base: asInt8(row[2]), End: asInt8(row[3]), CreatedAt: asTime(row[4]), IDRanges: row[5], Hashes: row[6]})
		}
	})
	if err != nil {
		return upTo, err
	}
	return Watermark{last, pg.IncarnationOf(conn.Conn())}, nil
}

// lookUp fills in the results of l. c has the parameters that searchIndex shares with sidecar.
func lookUp(ctx context.Context, conn *pgx.Conn, c *call, l *dedup.Lookup) error {
	c.int8(l.To)
	c.int8s(len(l.Fingerprints), func(i int) int64 { return l.Fingerprints[i] })
	l.Found = map[int64][]dedup.Offsets{}
	return runOn(ctx, conn, searchIndex, c, func(row [][]byte) {
		if o := (dedup.Offsets{From: asInt8(row[1]), To: asInt8(row[2])}); row[0] == nil {
			l.Indexed = append(l.Indexed, o)
		} else {
			l.Found[asInt8(row[0])] = append(l.Found[asInt8(row[0])], o)
		}
	})
}
