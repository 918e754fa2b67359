package client

import (
	"context"
	"net/url"

	"github.com/queengate/queengate/wire"
)

// RetryJob makes a retrying or delayed job due now, on either kind of queue. It reports false if the job is unfinished but has
// no delay. A finished job is an [*Error] with Status 409. Like the other actions on jobs, it needs the scope consume or admin.
func (c *Client) RetryJob(ctx context.Context, queue string, job wire.JobRef) (bool, error) {
	var r wire.JobRetried
	_, err := c.ask(ctx, &call{method: "POST", path: jobActionPath(queue, "retry"), body: job, writes: refResources(queue, job)}, &r)
	return r.Retried, err
}

// RetryAllJobs ends all retry delays of a group, in as many requests as it takes. It returns their number, with an error too.
// Delayed jobs keep their times.
func (c *Client) RetryAllJobs(ctx context.Context, queue string, jobs wire.RetryAllRequest) (retried int64, err error) {
	for {
		var r wire.JobsRetried
		_, err = c.ask(ctx, &call{method: "POST", path: jobActionPath(queue, "retry-all"), body: jobs}, &r)
		if retried += r.Retried; err != nil || r.NextCursor == nil {
			return retried, err
		}
		jobs.Cursor = *r.NextCursor
	}
}

// CancelJob finishes a job of an unordered queue for one group, without delivering it again. It returns the job's previous
// state: "waiting", "running", "retrying" or "cancelled". A running job loses its lease. A job that has otherwise finished is an
// [*Error] with Status 409.
//
// A "delayed" job can be cancelled on either kind of queue. That deletes it for all groups, so naming a group gets 409 if
// another one reads the queue too.
//
// After an unknown outcome, only a cancel by Offset is retried. An id or a timer key may name another job by then.
func (c *Client) CancelJob(ctx context.Context, queue string, job wire.JobRef) (previousState string, err error) {
	var r wire.JobCancelled
	_, err = c.ask(ctx, &call{method: "POST", path: jobActionPath(queue, "cancel"), body: job, repeatable: job.Offset != nil, writes: refResources(queue, job)}, &r)
	return r.PreviousState, err
}

func refResources(queue string, job wire.JobRef) (writes []resource) {
	if job.TimerKey != "" {
		writes = resourceOf("timer", queue, job.TimerKey)
	}
	if job.TransactionID != "" {
		writes = append(writes, jobResource(queue, job.Partition, job.TransactionID))
	}
	return writes
}

func jobActionPath(queue, action string) string {
	return "/api/v1/queues/" + url.PathEscape(queue) + "/jobs/" + action
}
