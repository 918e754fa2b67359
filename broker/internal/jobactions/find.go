package jobactions

import (
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/internal/dlq"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

var errTooLong = wire.Errorf(wire.InvalidRequest,
	"the partition is too long to search for the transactionId; name the job by its offset, which a push, a search and the job list return")

// offsetOf returns the offset that the request names, or else that of the newest job with its transaction id, or -1.
func (api *API) offsetOf(x *httpapi.Exchange, job wire.JobRef) (int64, error) {
	if job.Offset != nil {
		return *job.Offset, nil
	}
	return api.search(x, job, nil)
}

// deliveredJobs lists the jobs before @offset that a group has received and not finished, of which an unordered queue has at most 10,000.
const deliveredJobs = `SELECT ARRAY(
    SELECT generate_series(r.first_offset, r.last_offset)
      FROM queen.log_consumers k, queen.job_ranges(k, 0, least(@offset::bigint - 1, queen.last_delivered(k))) r
     WHERE k.partition_id = (SELECT queen.partition_named(@tenant, @queue, @partition)) AND k.consumer_group = @group
       AND (r.state = 'retrying' OR @cancel AND r.state <> 'cancelled') ORDER BY 1)`

// olderOffset is for a request that had no effect on the newest job with its id. It returns an older one that can still be
// retried or cancelled, or -1.
func (api *API) olderOffset(x *httpapi.Exchange, job wire.JobRef, args pgx.NamedArgs) (int64, error) {
	var among []int64
	args["cancel"] = x.Route.Op == wire.OpCancelJob
	if err := api.call(x, deliveredJobs, []any{args}, &among); err != nil || len(among) == 0 {
		return -1, err
	}
	offset, err := api.search(x, job, among)
	if errors.Is(err, errTooLong) {
		return -1, nil // the result for the newest job stands
	}
	return offset, err
}

// leavesJob reports whether a cancel by id has left another job with that id. The cancel has committed, so an error counts as no.
func (api *API) leavesJob(x *httpapi.Exchange, job wire.JobRef, cancelled result) (left bool) {
	if job.Group == "" && cancelled.outcome != wire.JobStateDelayed { // a delayed job was cancelled for all groups
		job.Group = wire.QueueModeGroup
	}
	key, hash := wire.DelayedPushKey(job.Partition, job.TransactionID), segment.HashID(job.TransactionID)
	args := []any{x.Caller.Tenant, x.Params[0], job.Partition, job.Group, job.TransactionID, key, hash[:]}
	err := api.call(x, `SELECT queen.has_unfinished_job($1, $2, $3, nullif($4, ''), $5, $6, $7)`, args, &left)
	return err == nil && left
}

// search returns the highest offset with the job's transaction id, or -1. among, unless nil, has the offsets to consider, ascending.
// It reads the log, because a job can wait for longer than the deduplication window remembers its id.
func (api *API) search(x *httpapi.Exchange, job wire.JobRef, among []int64) (int64, error) {
	if err := x.ReserveResponse(dlq.MaxPageBytes); err != nil {
		return 0, err
	}
	defer x.ReleaseResponse()
	filter := store.BrowseFilter{Queue: x.Params[0], Partition: job.Partition, Before: time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)}
	var at store.SearchPosition
	for range searchSteps {
		if among != nil {
			at = store.SearchPosition{Pair: store.Pair{Queue: filter.Queue, Partition: filter.Partition}, Offset: among[len(among)-1]}
		}
		ctx, cancel := x.DBContext()
		segments, next, err := api.DB.SearchSegments(ctx, x.Caller.Tenant, filter, job.TransactionID, at)
		cancel()
		if err != nil {
			return 0, err
		}
		if offset, err := findID(segments, job.TransactionID, among); err != nil || offset >= 0 || next == nil {
			return offset, err
		}
		at = *next
		if among = slices.DeleteFunc(among, func(offset int64) bool { return offset > at.Offset }); among != nil && len(among) == 0 {
			return -1, nil
		}
		if err := yieldTurn(x); err != nil {
			return 0, err
		}
	}
	return 0, errTooLong
}

// findID is search within the segments of one step.
func findID(segments []store.SearchSegment, id string, among []int64) (int64, error) {
	for i := range segments {
		g := &segments[i]
		if g.Blob == nil {
			continue
		}
		r, err := g.Open()
		if err != nil {
			return 0, wire.Wrap(wire.Internal, err)
		}
		for offset := g.High; offset >= g.Low; offset-- {
			if _, listed := slices.BinarySearch(among, offset); (listed || among == nil) && r.Frame(int(offset-g.Base)).TransactionID == id {
				return offset, nil
			}
		}
	}
	return -1, nil
}
