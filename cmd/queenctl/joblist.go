package main

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

func (a *app) listJobsCommand() *cobra.Command {
	var filter client.JobFilter
	var cursor string
	cmd := command(a.data, "list QUEUE", "Count a group's jobs, and list those in one state",
		func(ctx context.Context, c *client.Client, args []string) error {
			filter.Queue = args[0]
			page, err := c.Jobs(ctx, filter, cursor)
			if err != nil {
				return err
			}
			if filter.Group == "" && len(page.Groups) > 1 {
				a.notef("Several groups read this queue. Choose one with --group: %s", strings.Join(page.Groups, ", "))
			}
			a.notef("Listing %s jobs. Choose another state with --state.", cmp.Or(filter.State, wire.JobStateWaiting))
			if slices.ContainsFunc(page.Jobs, func(j client.ListedJob) bool { return j.Suspect }) {
				a.notef("Suspects take turns, because their leases expired repeatedly. To run them now, use: queenctl messages retry-all %q --group %q", filter.Queue, page.Group)
			}
			a.noteWaits(&page)
			if page.NextCursor != "" {
				a.notef("For the next page, add --resume %s", page.NextCursor)
			}
			return a.print(page, jobRows(&page)...)
		}, a.queueNames())
	f := cmd.Flags()
	f.StringVar(&filter.State, "state", wire.JobStateWaiting, "list the jobs in this `state`: delayed, waiting, running, retrying or dead")
	f.StringVarP(&filter.Group, "group", "g", "", "`name` of the consumer group")
	f.StringVarP(&filter.Partition, "partition", "p", "", "only the partition with this `name`")
	f.Var(parsed(&filter.Limit, parsePositive), "limit", "`number` of jobs on a page, at most 1000 (default 100)")
	f.StringVar(&cursor, "resume", "", "show the page at this `cursor`")
	return cmd
}

func jobRows(page *client.JobPage) (rows []row) {
	if n := page.Counts; n != nil {
		rows = []row{{"GROUP", "WAITING", "RUNNING", "RETRYING", "DEAD", "DELAYED"}, {page.Group, n.Waiting, n.Running, n.Retrying, n.Dead, n.Delayed}, {}}
	}
	if len(page.Jobs) > 0 && page.Jobs[0].State == wire.JobStateDelayed {
		rows = append(rows, row{"PARTITION", "TRANSACTION", "DUE", "TIMER-KEY"})
		for _, j := range page.Jobs {
			rows = append(rows, row{j.Partition, j.TransactionID, j.DeliverAt, j.TimerKey})
		}
		return rows
	}
	rows = append(rows, row{"PARTITION", "OFFSET", "TRANSACTION", "STATE", "ATTEMPTS", "NEXT-TRY", "LAST-ERROR"})
	for _, j := range page.Jobs {
		var next any = j.RetryAt
		if j.Suspect && j.RetryAt == nil {
			next = "suspect"
		} else if j.State == wire.JobStateRetrying && j.RetryAt == nil {
			next = "due"
		}
		rows = append(rows, row{j.Partition, j.Offset, j.TransactionID, j.State, j.Attempts, next, j.LastError})
	}
	return rows
}

// noteWaits names the pause, queue options and holds that keep a group from getting its due jobs.
func (a *app) noteWaits(page *client.JobPage) {
	if page.Paused {
		a.notef("The group %q is paused, so it gets no jobs. See: queenctl groups resume --help", page.Group)
	}
	for _, w := range page.WaitingFor {
		until := ""
		if w.Until != nil {
			until = " until " + cell(w.Until)
		}
		cause := w.Reason + " " + w.Limit
		if w.Reason == "hold" {
			cause = "a handler's hold"
		}
		a.notef("Jobs of the group %q wait in %s for %s%s.", page.Group, count(w.Partitions, "partition"), cause, until)
	}
}

// noteJobState says what a message's status does not: that it is delayed, retrying or cancelled, or where a replay has taken it.
func (a *app) noteJobState(subject string, s *wire.JobState) {
	switch {
	case s.Replay != nil && s.Replay.Copy != nil:
		c := s.Replay.Copy
		state := shownState(c.State)
		a.notef("%s was replayed. Its copy is %s: queue %q, partition %q, offset %d.", subject, state, c.Queue, c.Partition, c.Offset)
	case s.Replay != nil:
		a.notef("%s was replayed. Its copy was deleted or is in another queue.", subject)
	case s.State == wire.JobStateDelayed:
		a.notef("%s is delayed until %s, so it has no offset yet. Its timer key is %q.", subject, cell(s.DeliverAt), s.TimerKey)
	case s.State == wire.JobStateCancelled:
		a.notef("%s was cancelled.", subject)
	case s.Suspect:
		a.notef("%s is a crash suspect: its leases expired repeatedly, so it waits for its turn.", subject)
	case s.State == wire.JobStateRetrying && s.LastError != nil:
		a.notef("%s is retrying after %s: %q", subject, count(s.Attempts, "attempt"), *s.LastError)
	}
}
