package browse

import (
	"container/heap"
	"context"
	"encoding/hex"
	"fmt"
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dlq"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/payload"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// Browsing reads messages newest first without a cursor of its own. It merges the partitions by the heads of their
// segments, which say when and how many; what a message's status is follows from the cursors of its partition; only the
// segments of the page are fetched and opened.

// Bounds of one request. A page that meets one is partial and has a nextCursor.
const (
	defaultBrowse     = 200
	defaultWindow     = time.Hour // before now, when the query names no from
	maxPartitions     = 1000      // partitions, those written last
	maxHeaders        = 20_000    // heads of segments
	maxRefills        = 200       // reads of heads
	segmentsPerRead   = 64        // segments per read, or fewer:
	bytesPerRead      = 4 << 20   // of payload per read, but for a single segment
	minHeadersPerRead = 8         // heads of a partition that the first read takes, at least
)

// Statuses of a message.
const (
	statusPending    = "pending"
	statusProcessing = "processing"
	statusCompleted  = "completed"
	statusDead       = "dead_letter"
	statusAny        = ""
)

// listMessages answers with a page of messages.
func (api *API) listMessages(x *httpapi.Exchange) error {
	q := wire.ParseArgs(x.Ctx.URI().QueryString(), "queue", "partition", "namespace", "ns", "task", "status", "from", "to", "limit", "offset", "cursor")
	f := store.BrowseFilter{
		Queue: q.Name("queue"), Partition: q.Name("partition"), Namespace: q.Name("namespace"), Task: q.Name("task"),
		From: q.Time("from", x.Begin.Add(-defaultWindow)), Before: dlq.ThroughMinute(q.Time("to", time.Time{})),
	}
	if f.Namespace == "" {
		f.Namespace = q.Name("ns")
	}
	status := q.OneOf("status", statusAny, statusPending, statusProcessing, statusCompleted, statusDead)
	limit, skip := q.Limit(defaultBrowse, dlq.MaxPage), q.Int("offset", 0, 0, dlq.MaxSkip)
	if err := q.Err(); err != nil {
		return err
	}
	if status == statusDead {
		return api.listDeadMessages(x, &f, q.Text("cursor"), limit, skip)
	}
	after, err := parsePosition(q.Text("cursor"))
	if err != nil {
		return err
	}
	if f.Before.IsZero() {
		f.Before = farFuture
	}
	if !after.created.IsZero() && after.created.Before(f.Before) {
		f.Before = after.created.Add(time.Microsecond)
	}
	br := &pager{api: api, tenant: x.Caller.Tenant, withhold: x.Caller.WithholdPayloads, status: status, after: after, skip: skip, limit: limit}
	ctx, cancel := httpapi.DBContext()
	defer cancel()
	if err := br.run(ctx, f); err != nil {
		return err
	}
	if err := x.ReserveResponse(br.memory()); err != nil {
		return err
	}
	ctx, cancel = httpapi.DBContext() // the wait for the budget is not the database's time
	defer cancel()
	if err := br.open(ctx); err != nil {
		return err
	}
	size := 0
	for i := range br.rows {
		size += 2 * (len(br.rows[i].view.Payload) + httpapi.EnvelopeBytes)
	}
	x.ReplySized(size, br.append)
	return nil
}

// farFuture is a bound that chooses everything.
var farFuture = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// pager is one page on its way.
type pager struct {
	api      *API
	tenant   uuid.UUID
	withhold bool // payloads are withheld
	status   string
	after    position // the page begins behind it; zero: with the newest
	skip     int
	limit    int

	lanes   scanHeap
	mode    browseMode
	heads   int // read so far
	refills int
	rows    []pageRow
	partial bool // a bound was met before the page was full
	last    position
}

// pageRow is one row of the page.
type pageRow struct {
	lane  *partitionScan
	head  store.SegmentHead
	at    int64
	state deliveryStatus
	frame segment.Frame
	view  payload.View
	gone  bool // retention was faster
}

// partitionScan is a partition with the heads that are read and not used yet.
type partitionScan struct {
	*store.BrowseLane
	progress
	heads []store.SegmentHead // newest first
	next  int64               // the highest offset whose head is not read; below Low: none is left
	chunk int64
	dead  map[int64]store.DeadOffset
}

func (br *pager) run(ctx context.Context, f store.BrowseFilter) error {
	found, err := br.api.DB.BrowseLanes(ctx, br.tenant, f, maxPartitions)
	if err != nil {
		return err
	}
	need := int64(br.limit + br.skip)
	// The newest messages are in the partitions written last, as many of either.
	br.partial = len(found) == maxPartitions && (need > maxPartitions || br.status != statusAny || !f.Before.Equal(farFuture))
	br.mode.learn(found)
	var fresh []*partitionScan
	for _, l := range found {
		lane := &partitionScan{BrowseLane: l, progress: progressOf(l), dead: map[int64]store.DeadOffset{}}
		lane.narrow(br.status)
		lane.next = lane.High
		if lane.next >= lane.Low {
			fresh = append(fresh, lane)
		}
	}
	for _, lane := range fresh {
		lane.chunk = min(need, max(minHeadersPerRead, min(2*need, maxHeaders/2)/int64(len(fresh))))
	}
	if err := br.refill(ctx, fresh); err != nil {
		return err
	}
	for _, lane := range fresh {
		if len(lane.heads) > 0 {
			br.lanes = append(br.lanes, lane)
		}
	}
	heap.Init(&br.lanes)
	return br.merge(ctx)
}

// memory estimates the size of the page, whose rows hold each payload twice.
func (br *pager) memory() int64 {
	var payload int64
	for i := range br.rows {
		if i == 0 || br.rows[i].address() != br.rows[i-1].address() {
			payload += br.rows[i].head.RawBytes
		}
	}
	return 2 * (min(payload, dlq.MaxPageBytes) + int64(len(br.rows))*httpapi.EnvelopeBytes)
}

// merge takes heads in order until the page is full or a bound is met.
func (br *pager) merge(ctx context.Context) error {
	for len(br.lanes) > 0 && len(br.rows) < br.limit {
		lane := br.lanes[0]
		br.take(lane)
		if len(lane.heads) == 0 && lane.next >= lane.Low {
			if br.heads >= maxHeaders || br.refills >= maxRefills {
				br.partial = true
				return nil
			}
			lane.chunk = min(2*lane.chunk, maxHeaders/4)
			if err := br.refill(ctx, []*partitionScan{lane}); err != nil {
				return err
			}
		}
		if len(lane.heads) > 0 {
			heap.Fix(&br.lanes, 0)
		} else {
			heap.Pop(&br.lanes)
		}
	}
	return nil
}

// take uses up the first head of a lane.
func (br *pager) take(lane *partitionScan) {
	head := lane.heads[0]
	lane.heads = lane.heads[1:]
	for at := min(head.End, lane.High); at >= max(head.Base, lane.Low); at-- {
		here := position{head.CreatedAt, lane.UID, at}
		if !br.after.created.IsZero() && !br.after.before(here) {
			continue
		}
		br.last = here
		_, dead := lane.dead[at]
		state := lane.statusAt(at, dead)
		if br.status != statusAny && br.status != state.status {
			continue
		}
		if br.skip > 0 {
			br.skip--
			continue
		}
		br.rows = append(br.rows, pageRow{lane: lane, head: head, at: at, state: state})
		if len(br.rows) == br.limit {
			return
		}
	}
}

// refill reads the next heads of lanes, and which of their messages are dead.
func (br *pager) refill(ctx context.Context, lanes []*partitionScan) error {
	if len(lanes) == 0 {
		return nil
	}
	br.refills++
	ranges := make([]store.OffsetRange, len(lanes))
	for i, l := range lanes {
		ranges[i] = store.OffsetRange{Partition: l.ID, Low: l.Low, High: l.next, Most: l.chunk}
	}
	heads, err := br.api.DB.SegmentHeads(ctx, ranges)
	if err != nil {
		return err
	}
	for i, l := range lanes {
		l.heads = heads[i]
		br.heads += len(l.heads)
		l.next = l.Low - 1
		if n := len(l.heads); n > 0 {
			ranges[i].Low = max(l.Low, l.heads[n-1].Base)
			if int64(n) == l.chunk {
				l.next = l.heads[n-1].Base - 1
			}
		}
	}
	dead, err := br.api.DB.DeadOffsets(ctx, br.tenant, ranges)
	if err != nil {
		return err
	}
	for i, l := range lanes {
		clear(l.dead)
		for _, d := range dead[i] {
			l.dead[d.Offset] = d
		}
	}
	return nil
}

// open fetches the segments of the page, a few at a time, and ends the page early when it grows too big.
func (br *pager) open(ctx context.Context) error {
	bytes := 0
	for i := 0; i < len(br.rows); {
		if bytes > dlq.MaxPageBytes {
			br.cut(i)
			return nil
		}
		var want []store.SegmentAddress
		known := map[store.SegmentAddress]int{}
		j, size := i, int64(0)
		for ; j < len(br.rows); j++ {
			at := br.rows[j].address()
			if _, ok := known[at]; ok {
				continue
			}
			size += br.rows[j].head.RawBytes
			if len(want) == segmentsPerRead || len(want) > 0 && size > bytesPerRead {
				break
			}
			known[at] = len(want)
			want = append(want, at)
		}
		got, err := br.api.DB.Segments(ctx, br.rows[i].lane.Life, want) // all lanes were read at once
		if err != nil {
			return err
		}
		for ; i < j; i++ {
			row := &br.rows[i]
			s := &got[known[row.address()]]
			if s.Blob == nil {
				row.gone = true
				continue
			}
			r, err := br.api.Segments.Open(row.lane.ID, s)
			if err != nil || int64(r.Len()) != s.End-s.Base+1 {
				return fmt.Errorf("segment %d of partition %d cannot be opened: %w", s.Base, row.lane.ID, err)
			}
			row.frame = r.Frame(int(row.at - s.Base))
			row.view = br.api.Payloads.View(row.lane.BrowseLane, &row.frame, br.withhold)
			// A payload that is withheld counts too: the row keeps its segment in memory.
			if bytes += len(row.frame.Payload); bytes > dlq.MaxPageBytes && i > 0 {
				br.cut(i)
				return nil
			}
		}
	}
	return nil
}

func (r *pageRow) address() store.SegmentAddress {
	return store.SegmentAddress{Partition: r.lane.ID, Base: r.head.Base}
}

// cut ends the page before row i.
func (br *pager) cut(i int) {
	br.rows, br.partial = br.rows[:i], true
	br.last = position{br.rows[i-1].head.CreatedAt, br.rows[i-1].lane.UID, br.rows[i-1].at}
}

func (br *pager) append(dst []byte) []byte {
	full := len(br.rows) == br.limit
	dst = append(dst, `{"messages":[`...)
	n := 0
	for i := range br.rows {
		r := &br.rows[i]
		if r.gone {
			continue
		}
		if n > 0 {
			dst = append(dst, ',')
		}
		n++
		m := messageRow{
			lane: r.lane.BrowseLane, state: r.state, transactionID: r.frame.TransactionID, offset: r.at, base: r.head.Base,
			created: r.head.CreatedAt, frame: r.frame, view: r.view,
			id: segment.MessageID(r.head.CreatedAt, r.at, r.lane.ID),
		}
		if d, dead := r.lane.dead[r.at]; dead {
			m.retries = d.RetryCount
		}
		dst = append(m.append(dst), '}')
	}
	dst = append(dst, `],"mode":`...)
	dst = br.mode.append(dst)
	dst = httpapi.AppendInt(dst, `,"total":`, int64(n))
	dst = append(dst, `,"partial":`...)
	dst = strconv.AppendBool(dst, br.partial)
	dst = append(dst, `,"nextCursor":`...)
	if (full || br.partial) && !br.last.created.IsZero() {
		return append(wire.AppendString(dst, br.last.String()), '}')
	}
	return append(dst, `null}`...)
}

// scanHeap has the lane with the newest head in front.
type scanHeap []*partitionScan

func (h scanHeap) Len() int      { return len(h) }
func (h scanHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h scanHeap) Less(i, j int) bool {
	return h[i].first().before(h[j].first())
}

func (l *partitionScan) first() position {
	return position{l.heads[0].CreatedAt, l.UID, l.heads[0].End}
}

// Push is never called: a browse begins with all its lanes.
func (h *scanHeap) Push(any) { panic("browse: a lane is added") }

func (h *scanHeap) Pop() any {
	old := *h
	l := old[len(old)-1]
	*h = old[:len(old)-1]
	return l
}

// messageRow is a message as browsing shows it.
type messageRow struct {
	lane          *store.BrowseLane
	state         deliveryStatus
	id            uuid.UUID
	transactionID string
	offset, base  int64
	created       time.Time
	frame         segment.Frame
	view          payload.View
	retries       int
}

// append appends the row without its closing brace.
func (m *messageRow) append(dst []byte) []byte {
	l, q := m.lane, &m.lane.Queue
	hash := segment.HashID(m.transactionID)
	dst = append(dst, `{"id":`...)
	dst = wire.AppendUUID(dst, m.id)
	dst = append(dst, `,"transactionId":`...)
	dst = httpapi.AppendOptional(dst, m.transactionID)
	dst = append(dst, `,"txnHash":"`...)
	dst = hex.AppendEncode(dst, hash[:])
	dst = append(dst, `","partitionId":`...)
	dst = wire.AppendUUID(dst, l.UID)
	dst = append(dst, `,"queuePath":`...)
	dst = wire.AppendString(dst, q.Name+"/"+l.Name)
	dst = append(dst, `,"queue":`...)
	dst = wire.AppendString(dst, q.Name)
	dst = append(dst, `,"partition":`...)
	dst = wire.AppendString(dst, l.Name)
	dst = append(dst, `,"namespace":`...)
	dst = wire.AppendString(dst, q.Options.Namespace)
	dst = append(dst, `,"task":`...)
	dst = wire.AppendString(dst, q.Options.Task)
	dst = append(dst, `,"status":`...)
	dst = wire.AppendString(dst, m.state.status)
	dst = append(dst, `,"queueStatus":`...)
	dst = httpapi.AppendOptional(dst, m.state.queueStatus)
	dst = httpapi.AppendInt(dst, `,"busStatus":{"consumedBy":`, int64(m.state.consumedBy))
	dst = httpapi.AppendInt(dst, `,"totalGroups":`, int64(m.state.groups))
	dst = append(dst, `},"traceId":`...)
	dst = httpapi.AppendOptional(dst, m.frame.TraceID)
	dst = append(dst, `,"producerSub":`...)
	dst = httpapi.AppendOptional(dst, m.frame.ProducerSub)
	dst = append(dst, `,"payloadAvailable":`...)
	dst = strconv.AppendBool(dst, m.view.Payload != nil)
	dst = httpapi.AppendInt(dst, `,"segment":{"seq":`, m.base)
	dst = httpapi.AppendInt(dst, `,"frameIdx":`, m.offset-m.base)
	dst = httpapi.AppendInt(dst, `},"offset":`, m.offset)
	dst = append(dst, `,"createdAt":`...)
	dst = httpapi.AppendTime(dst, m.created)
	dst = append(dst, `,"leaseExpiresAt":`...)
	dst = httpapi.AppendTime(dst, m.state.leasedUntil)
	dst = append(dst, `,"data":`...)
	dst = httpapi.AppendJSON(dst, m.view.Payload)
	dst = append(dst, `,"payload":`...)
	dst = httpapi.AppendJSON(dst, m.view.Payload)
	dst = m.view.Append(dst)
	dst = httpapi.AppendInt(dst, `,"retryCount":`, int64(m.retries))
	return httpapi.AppendInt(dst, `,"queuePriority":`, int64(q.Options.Priority))
}
