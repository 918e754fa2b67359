package browse

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dlq"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/joblist"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// A search has no index and no state on the server. Each request reads a bounded part of the delayed jobs, and one of the log and
// then the dead letters. It returns a cursor that says where to continue. See docs/design/delivery.md.

const (
	defaultMatches = 50
	maxMatches     = 100
	maxSearchText  = 1024
	// stepBytes ends a step by what it has decoded, which the store knows only for payloads.
	stepBytes = 16 << 20
)

// The fields that a search compares.
const (
	inAny           = "any"
	inMessageID     = "messageId"
	inTransactionID = "transactionId"
	inPayload       = "payload"
)

// searchCursor is the state of a search between two requests. A forged one can only misplace the caller's own search.
type searchCursor struct {
	Timers                     *joblist.DelayedPosition // not nil: the delayed jobs continue after this one
	At                         store.SearchPosition
	Letters                    *store.LetterKey      // not nil: the log is done, and the dead letters continue after this one
	Replays                    uint32                // matches of findRemovedReplays so far
	FiredSince                 *time.Time            // not nil: timers that fired from then on are left to scanFired
	Fired                      *store.SearchPosition // not nil: the dead letters and replays are done, and scanFired continues here
	Scanned, Total, Unreadable int64
}

func parseSearchCursor(text string) (c searchCursor, err error) {
	if !decodeCursor(text, &c) || strings.ContainsRune(c.At.Queue+c.At.Partition, 0) ||
		c.Fired != nil && (c.FiredSince == nil || strings.ContainsRune(c.Fired.Queue+c.Fired.Partition, 0)) ||
		c.Timers != nil && strings.ContainsRune(c.Timers.Queue+c.Timers.Key, 0) {
		return c, dlq.BadCursor()
	}
	return c, nil
}

// search is one step of a search.
type search struct {
	*stateReader
	filter   store.BrowseFilter
	limit    int
	withhold bool

	messageID     uuid.UUID    // uuid.Nil: not compared
	transactionID string       // "": not compared
	text          *textMatcher // nil: payloads are not compared

	searchCursor
	done    bool
	matches []wire.SearchMatch
}

func (api *API) newSearch(x *httpapi.Exchange) (*search, error) {
	// A misspelt filter would start a scan of everything.
	q := wire.ParseExactArgs(x.Ctx.URI().QueryString(), "q", "in", "queue", "partition", "from", "to", "limit", "cursor")
	s := &search{
		stateReader: api.newStateReader(x.Caller.Tenant, q.Name("queue")), withhold: x.Caller.WithholdPayloads, limit: q.Limit(defaultMatches, maxMatches),
		filter: store.BrowseFilter{
			Queue: q.Name("queue"), Partition: q.Name("partition"), From: q.Time("from", time.Time{}), Before: dlq.ThroughMinute(q.Time("to", farFuture)),
		},
		matches: []wire.SearchMatch{},
	}
	text, in := q.Text("q"), q.OneOf("in", inAny, inMessageID, inTransactionID, inPayload)
	id, notID := uuid.Parse(text)
	switch {
	case q.Err() != nil:
		return nil, q.Err()
	case text == "" || len(text) > maxSearchText:
		return nil, wire.Errorf(wire.InvalidRequest, "q must be the id or text to search for, 1 to %d bytes", maxSearchText)
	case in == inMessageID && notID != nil:
		return nil, wire.Errorf(wire.InvalidRequest, "q is not a message id, which is a UUID; search in transactionId or payload instead")
	case in == inPayload && s.withhold:
		return nil, wire.Errorf(wire.Forbidden, "searching payloads needs the scope consume or read:payload")
	}
	if notID == nil && (in == inAny || in == inMessageID) {
		s.messageID = id
	}
	if in == inAny || in == inTransactionID {
		s.transactionID = text
	}
	if !s.withhold && (in == inAny || in == inPayload) { // matches would reveal a withheld payload, byte by byte
		s.text = newTextMatcher(text)
	}
	var err error
	s.searchCursor, err = parseSearchCursor(q.Text("cursor"))
	return s, err
}

func (api *API) searchMessages(x *httpapi.Exchange) error {
	s, err := api.newSearch(x)
	if err != nil {
		return err
	}
	if err := x.ReserveResponse(dlq.MaxPageBytes); err != nil {
		return err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	if err := s.step(ctx); err != nil {
		return err
	}
	ctx, cancel = x.DBContext() // the scan may have used up the time
	defer cancel()
	if err := s.addStatuses(ctx); err != nil {
		return err
	}
	for i := range s.matches {
		s.matches[i].LastError = x.OptionalErrorText(s.matches[i].LastError)
	}
	page := wire.SearchPage{Matches: s.matches, Scanned: s.Scanned, Total: max(s.Total, s.Scanned), Unreadable: s.Unreadable, PayloadsSearched: s.text != nil}
	if !s.done {
		raw, err := json.Marshal(s.searchCursor)
		if err != nil {
			return dlq.BadCursor() // only a forged time cannot be encoded
		}
		page.NextCursor = new(base64.RawURLEncoding.EncodeToString(raw))
	}
	return x.JSON(page)
}

func (s *search) step(ctx context.Context) (err error) {
	if s.searchCursor == (searchCursor{}) {
		if s.done, err = s.lookUpID(ctx); s.done || err != nil {
			return err
		}
		if s.Total, err = s.api.DB.SearchSize(ctx, s.tenant, s.filter); err != nil {
			return err
		}
		timers, err := s.api.DB.CountDelayedJobs(ctx, s.tenant, s.filter.Queue, "", maxRowCount)
		if err != nil {
			return err
		}
		if s.Total += timers; timers > 0 {
			s.Timers = new(joblist.DelayedPosition)
		}
	}
	if s.Timers != nil {
		if err := s.scanTimers(ctx); err != nil || len(s.matches) == s.limit {
			return err
		}
	}
	if s.Fired != nil {
		return s.scanFired(ctx)
	}
	if s.Timers != nil && s.FiredSince == nil {
		s.FiredSince = new(s.api.DBTime(time.Now()).Add(-firingMargin))
	}
	if err = s.scanStored(ctx); s.done && s.FiredSince != nil {
		s.done, s.Fired = false, new(store.SearchPosition)
	}
	return err
}

// scanStored continues with the log, the dead letters and the replays, and sets s.done after them.
func (s *search) scanStored(ctx context.Context) error {
	if s.Letters == nil {
		end, err := s.scanLog(ctx, s.filter)
		if !end {
			return err
		}
		s.Letters = &store.LetterKey{}
	}
	if err := s.scanDeadLetters(ctx); err != nil || !s.done {
		return err
	}
	return s.findRemovedReplays(ctx)
}

// findRemovedReplays ends a search by id with the messages of which only the record of their replay is left.
func (s *search) findRemovedReplays(ctx context.Context) error {
	room := s.limit - len(s.matches)
	page := wire.Page{Limit: room + 1, Offset: int(s.Replays)}
	found, err := s.api.DB.RemovedReplays(ctx, s.tenant, s.filter, s.transactionID, s.messageID, page)
	for _, m := range found[:min(room, len(found))] {
		if m.Matched = inTransactionID; m.ID == s.messageID {
			m.Matched = inMessageID
		}
		s.matches = append(s.matches, m)
		s.Replays++
	}
	s.done = len(found) <= room
	return err
}

// lookUpID finds a message by the position that its id encodes. Only messages of timers and dead letters that outlived the
// log need the scan.
func (s *search) lookUpID(ctx context.Context) (found bool, err error) {
	if s.messageID == uuid.Nil {
		return false, nil
	}
	offset, partition := positionOf(s.messageID)
	g, err := s.api.DB.SegmentAt(ctx, s.tenant, partition, offset)
	if f := &s.filter; err != nil || g == nil || !s.inTimeRange(g.CreatedAt) ||
		f.Queue != "" && f.Queue != g.Queue || f.Partition != "" && f.Partition != g.Partition {
		return false, err
	}
	s.scanSegment(g)
	if found = len(s.matches) == 1 && s.matches[0].Matched == inMessageID; !found {
		s.searchCursor, s.matches = searchCursor{}, s.matches[:0]
	}
	return found, nil
}

func (s *search) inTimeRange(pushed time.Time) bool {
	return !pushed.Before(s.filter.From) && pushed.Before(s.filter.Before)
}

// scanLog continues at s.At. It reports the end of the log only if the page has room for more matches.
func (s *search) scanLog(ctx context.Context, f store.BrowseFilter) (end bool, _ error) {
	onlyID := ""
	if s.text == nil && s.messageID == uuid.Nil {
		onlyID = s.transactionID
	}
	segments, next, err := s.api.DB.SearchSegments(ctx, s.tenant, f, onlyID, s.At)
	if err != nil {
		return false, err
	}
	decoded := 0
	for i := range segments {
		decoded += s.scanSegment(&segments[i])
		if len(s.matches) == s.limit || decoded > stepBytes {
			return false, nil
		}
	}
	if next != nil {
		s.At = *next
	}
	return next == nil, nil
}

// scanSegment compares the messages of a segment, newest first, until the step has enough matches. It moves the cursor behind
// them and returns the bytes that it compared.
func (s *search) scanSegment(g *store.SearchSegment) (size int) {
	s.At = store.SearchPosition{Pair: g.Pair, Offset: g.High}
	var r *segment.Reader
	if g.Blob != nil {
		var err error
		if r, err = g.Open(); err != nil && s.Fired == nil {
			s.Unreadable += g.High - g.Low + 1
		}
	}
	if r == nil {
		if s.At.Offset = g.Low - 1; s.Fired == nil { // scanFired would count them again
			s.Scanned += g.High - g.Low + 1
		}
		return 0
	}
	place := seal.Place{Tenant: s.tenant, Queue: g.Queue, Partition: g.PartitionID}
	for ; s.At.Offset >= g.Low && len(s.matches) < s.limit; s.At.Offset-- {
		f := r.Frame(int(s.At.Offset - g.Base))
		size += len(f.TransactionID) + len(f.Payload)
		if s.firedMeanwhile(g, &f) != (s.Fired != nil) {
			continue
		}
		m := wire.SearchMatch{
			ID: f.MessageID(g.CreatedAt, s.At.Offset, g.PartitionID), TransactionID: f.TransactionID,
			Queue: g.Queue, Partition: g.Partition, PartitionID: g.PartitionUID, Offset: s.At.Offset, CreatedAt: g.CreatedAt,
		}
		if s.compare(&m, func() ([]byte, error) { return s.api.Payloads.Open(&place, &f) }) {
			s.matches = append(s.matches, m)
		}
	}
	return size
}

// scanDeadLetters finds the dead letters whose message is no longer in the log. The others have been found there.
func (s *search) scanDeadLetters(ctx context.Context) error {
	f := store.LetterFilter{Queue: s.filter.Queue, Partition: s.filter.Partition}
	page, more, err := s.api.DB.Letters(ctx, s.tenant, f, *s.Letters, dlq.MaxPage, 0, stepBytes/2)
	if err != nil {
		return err
	}
	for i := range page {
		if len(s.matches) == s.limit || len(s.lanes) == maxMatches {
			return nil
		}
		l := &page[i]
		*s.Letters = store.LetterKey{FailedAt: l.FailedAt, ID: l.ID}
		m := wire.SearchMatch{
			ID: l.MessageID, TransactionID: l.TransactionID, Queue: l.Queue, Partition: l.Partition, PartitionID: l.PartitionUID,
			Offset: l.Offset, CreatedAt: l.CreatedAt,
		}
		if !s.compare(&m, func() ([]byte, error) { return s.api.Payloads.OpenDeadLetter(s.tenant, l) }) || !s.inTimeRange(l.CreatedAt) {
			continue
		}
		lane, err := s.lane(ctx, l.PartitionUID)
		if err != nil {
			return err
		}
		if lane != nil && l.Offset < lane.LogStart {
			s.matches = append(s.matches, m)
		}
	}
	s.done = !more
	return nil
}

// compare counts a message as scanned and, if it matches, completes m.
func (s *search) compare(m *wire.SearchMatch, open func() ([]byte, error)) bool {
	s.Scanned++
	switch {
	case s.messageID != uuid.Nil && m.ID == s.messageID:
		m.Matched = inMessageID
	case s.transactionID != "" && m.TransactionID == s.transactionID:
		m.Matched = inTransactionID
	case s.text == nil:
		return false
	}
	if !s.withhold {
		payload, err := open()
		switch {
		case m.Matched != "":
			m.Excerpt = excerptOfStart(payload)
		case err != nil:
			s.Unreadable++
			return false
		default:
			var found bool
			if m.Excerpt, found = s.text.findInMessage(payload); !found {
				return false
			}
			m.Matched = inPayload
		}
	}
	m.TransactionID, m.CreatedAt = strings.Clone(m.TransactionID), m.CreatedAt.UTC().Truncate(time.Millisecond) // frees the segment
	return true
}

// addStatuses completes the matches after the delayed jobs, and drops those whose partition has been deleted meanwhile.
func (s *search) addStatuses(ctx context.Context) error {
	first := slices.IndexFunc(s.matches, func(m wire.SearchMatch) bool { return m.Offset != noOffset })
	if first < 0 {
		return nil
	}
	kept := s.matches[first:first]
	var rows []messageRow
	for _, m := range s.matches[first:] {
		lane, err := s.lane(ctx, m.PartitionID)
		if err != nil {
			return err
		}
		if lane != nil {
			kept, rows = append(kept, m), append(rows, messageRow{lane: lane, offset: m.Offset})
		}
	}
	s.matches = s.matches[:first+len(kept)]
	err := s.read(ctx, rows, maxReplayChain)
	for i := range kept {
		kept[i].Status, kept[i].JobState = rows[i].state.status, rows[i].job
	}
	return err
}
