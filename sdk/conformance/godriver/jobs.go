package main

import (
	"context"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

func (s *session) runJobs(ctx context.Context) (any, error) {
	job := wire.JobRef{Group: s.Group, TransactionID: s.Key, TimerKey: s.TimerKey}
	filter := client.JobFilter{Queue: s.Queue, Group: s.Group, State: s.State}
	switch s.Op {
	case "pause":
		return nil, s.c.PauseGroup(ctx, s.Group, s.Queue)
	case "resume":
		return nil, s.c.ResumeGroup(ctx, s.Group, s.Queue)
	case "retryJob":
		return s.c.RetryJob(ctx, s.Queue, job)
	case "retryAllJobs":
		return s.c.RetryAllJobs(ctx, s.Queue, wire.RetryAllRequest{Group: s.Group})
	case "cancelJob":
		return s.c.CancelJob(ctx, s.Queue, job)
	case "jobs":
		return pages(func(cursor string) ([]client.ListedJob, string, error) {
			page, err := s.c.Jobs(ctx, filter, cursor)
			return page.Jobs, page.NextCursor, err
		}, func(j client.ListedJob) any {
			return object{
				"transactionId": j.TransactionID, "data": j.Data, "attempts": j.Attempts, "lastError": j.LastError, "delayed": j.RetryAt != nil,
				"deliverAt": j.DeliverAt, "timerKey": j.TimerKey,
			}
		})
	}
	page, err := s.c.Jobs(ctx, filter, "")
	switch {
	case err != nil || s.Op == "jobCounts":
		return page.Counts, err
	case s.Op == "waitingFor":
		return page.WaitingFor, nil
	case s.State == wire.JobStateDelayed:
		return s.c.CancelJob(ctx, s.Queue, wire.JobRef{TimerKey: page.Jobs[0].TimerKey})
	}
	return s.c.CancelJob(ctx, s.Queue, wire.JobRef{Group: page.Group, Partition: page.Jobs[0].Partition, Offset: &page.Jobs[0].Offset})
}
