package browse

import (
	"context"
	"encoding/base64"
	"encoding/json"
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

const (
	// noOffset is the offset of a delayed job, which is not in the log yet.
	noOffset = -1
	// stepTimers is how many timers one step of a search compares.
	stepTimers = 5000
	// firingMargin allows for a firing that has not committed when a search first reads the log.
	firingMargin = 5 * time.Second
)

func frameOf(d *joblist.Delayed) *segment.Frame {
	return &segment.Frame{TransactionID: d.TransactionID, Payload: d.Payload, Encrypted: d.Encrypted}
}

// delayedJobs returns a page of a queue's pending timers, and the cursor of the next one or "".
func (api *API) delayedJobs(x *httpapi.Exchange, f *joblist.Filter, cursor string, limit int) (rows []messageRow, next string, err error) {
	want := joblist.DelayedPage{Queue: f.Queue, Partition: f.Partition, Limit: limit, MaxBytes: dlq.MaxPageBytes, Payloads: !x.Caller.WithholdPayloads}
	if !decodeCursor(cursor, &want.After) || strings.ContainsRune(want.After.Queue+want.After.Key, 0) {
		return nil, "", dlq.BadCursor()
	}
	if err := x.ReserveResponse(dlq.MaxPageBytes); err != nil {
		return nil, "", err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	page, more, err := api.DB.DelayedJobs(ctx, x.Caller.Tenant, want)
	for i := range page {
		d := &page[i]
		queue := store.Queue{Tenant: x.Caller.Tenant, Name: d.Queue}
		lane := &store.BrowsePartition{ID: d.PartitionID, UID: d.PartitionUID, Name: d.Partition, Queue: queue}
		rows = append(rows, messageRow{
			lane: lane, job: d.State(), id: d.ID, transactionID: d.TransactionID, offset: noOffset, created: d.CreatedAt,
			view: api.Payloads.View(lane, frameOf(d), x.Caller.WithholdPayloads),
		})
	}
	if err != nil || !more {
		return rows, "", err
	}
	raw, err := json.Marshal(page[len(page)-1].DelayedPosition)
	return rows, base64.RawURLEncoding.EncodeToString(raw), err
}

// scanTimers compares delayed jobs, and sets s.Timers to nil after the last. The partition is compared here, because that
// keeps the step bounded.
func (s *search) scanTimers(ctx context.Context) error {
	want := joblist.DelayedPage{Queue: s.filter.Queue, After: *s.Timers, Limit: stepTimers, MaxBytes: stepBytes / 2, Payloads: !s.withhold}
	page, more, err := s.api.DB.DelayedJobs(ctx, s.tenant, want)
	if err != nil {
		return err
	}
	for i := range page {
		if len(s.matches) == s.limit {
			return nil
		}
		d := &page[i]
		if *s.Timers = d.DelayedPosition; s.filter.Partition != "" && s.filter.Partition != d.Partition || !s.inTimeRange(d.CreatedAt) {
			continue
		}
		m := wire.SearchMatch{
			ID: d.ID, TransactionID: d.TransactionID, Queue: d.Queue, Partition: d.Partition, PartitionID: d.PartitionUID,
			Offset: noOffset, CreatedAt: d.CreatedAt, Status: statusPending, JobState: d.State(),
		}
		place := seal.Place{Tenant: s.tenant, Queue: d.Queue, Partition: d.PartitionID}
		if s.compare(&m, func() ([]byte, error) { return s.api.Payloads.Open(&place, frameOf(d)) }) {
			s.matches = append(s.matches, m)
		}
	}
	if !more {
		s.Timers = nil
	}
	return nil
}

// scanFired reads the log's newest part again once the delayed jobs are done. It finds the jobs that fired before scanTimers
// reached them, into a partition that the search had passed.
func (s *search) scanFired(ctx context.Context) (err error) {
	if s.Timers != nil {
		return nil
	}
	recent := s.filter
	if s.FiredSince.After(recent.From) {
		recent.From = *s.FiredSince
	}
	s.At = *s.Fired
	s.done, err = s.scanLog(ctx, recent)
	*s.Fired = s.At
	return err
}

// firedMeanwhile reports whether a message belongs to scanFired. Only a timer's frame stores its id.
func (s *search) firedMeanwhile(g *store.SearchSegment, f *segment.Frame) bool {
	return s.FiredSince != nil && f.ID != uuid.Nil && !g.CreatedAt.Before(*s.FiredSince)
}
