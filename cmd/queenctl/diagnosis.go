package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

func (a *app) messagesCommand() *cobra.Command {
	return group("messages", "Find stored messages, and retry, cancel or dead-letter them",
		a.searchCommand(),
		a.listJobsCommand(),
		command(a.data, "get QUEUE PARTITION OFFSET", "Show a message and its deliveries to each group", a.getMessage, a.queueNames()),
		a.deadLetterCommand(),
		a.retryJobCommand(), a.retryAllJobsCommand(), a.cancelJobCommand(),
	)
}

// finished is shown for the API's "completed", which does not say that a job has succeeded.
const (
	finished     = "finished"
	finishedNote = "A finished job need not have succeeded: it was acknowledged, skipped or dropped, or its dead letter was deleted."
)

func shownState(state string) string {
	if state == wire.JobStateCompleted {
		return finished
	}
	return state
}

// shownStatus also separates the cancelled and replayed jobs that have the status "completed".
func shownStatus(m *wire.SearchMatch) string {
	if m.Status == wire.JobStateCompleted && (m.State == wire.JobStateCancelled || m.State == wire.JobStateReplayed) {
		return m.State
	}
	return shownState(m.Status)
}

func (a *app) searchCommand() *cobra.Command {
	var search client.Search
	var cursor string
	limit := 100
	cmd := command(a.data, "search TEXT [QUEUE]", "Find messages by message id, transaction id or payload text",
		func(ctx context.Context, c *client.Client, args []string) error {
			search.Text, search.Queue = args[0], optional(args, 1)
			matches, err := a.search(ctx, c, search, cursor, limit)
			if err != nil && len(matches) == 0 {
				return err
			}
			for i := range matches {
				m := &matches[i]
				if m.Status == "completed" && slices.Contains([]string{wire.JobStateWaiting, wire.JobStateRunning, wire.JobStateRetrying}, m.State) {
					a.notef("%q is still %s in the default group. STATUS covers only the named groups.", m.TransactionID, m.State)
				}
				subject := fmt.Sprintf("%q", m.TransactionID)
				if m.Offset >= 0 && slices.ContainsFunc(matches, func(o wire.SearchMatch) bool { return o.TransactionID == m.TransactionID && o.Offset != m.Offset }) {
					subject += fmt.Sprintf(" at offset %d", m.Offset)
				}
				a.noteJobState(subject, &m.JobState)
			}
			if slices.ContainsFunc(matches, func(m wire.SearchMatch) bool { return m.State == wire.JobStateCompleted }) {
				a.notef(finishedNote)
			}
			return errors.Join(err, printList(a, matches, "QUEUE PARTITION OFFSET TRANSACTION STATUS PUSHED PAYLOAD", func(m wire.SearchMatch) row {
				return row{m.Queue, m.Partition, m.Offset, m.TransactionID, shownStatus(&m), m.CreatedAt, m.Excerpt}
			}))
		}, oneOf(), a.queueNames())
	f := cmd.Flags()
	f.StringVar(&search.In, "in", "", "compare only this `field`: messageId, transactionId or payload")
	f.StringVarP(&search.Partition, "partition", "p", "", "only the partition with this `name`")
	f.Var(parsed(&search.From, parsePast), "since", "only messages pushed after this `time` or age")
	f.Var(parsed(&search.To, parsePast), "until", "only messages pushed before this `time` or age")
	f.Var(parsed(&limit, parsePositive), "limit", "stop after this `number` of matches (default 100)")
	f.StringVar(&cursor, "resume", "", "continue a stopped search from its `cursor`")
	return cmd
}

// search runs steps until the end, the limit, an error or Ctrl-C, and reports how far it came.
func (a *app) search(ctx context.Context, c *client.Client, search client.Search, cursor string, limit int) (matches []wire.SearchMatch, err error) {
	ctx, stop := interruptible(ctx)
	defer stop()
	bar := a.startProgress("Searching", 0)
	var last wire.SearchPage
	for more := true; more && len(matches) < limit; {
		search.Limit = limit - len(matches)
		var page wire.SearchPage
		if page, err = c.SearchMessages(ctx, search, cursor); err != nil {
			break
		}
		last, matches, cursor = page, append(matches, page.Matches...), ""
		if more = page.NextCursor != nil; more {
			cursor = *page.NextCursor
			bar.bar.ChangeMax64(page.Total + 1)
			bar.set(page.Scanned)
		}
	}
	bar.stop()
	if cursor != "" {
		a.notef("Stopped after %d of %s. To continue, add --resume %s", last.Scanned, count(last.Total, "message"), cursor)
	}
	if last.Unreadable > 0 {
		a.notef("Skipped %s that the server cannot decode or decrypt.", count(last.Unreadable, "message"))
	}
	if err == nil && search.In == "" && !last.PayloadsSearched {
		a.notef("Only ids were compared: the key may not read payloads.")
	}
	return matches, err
}

// findMessage reads the message that the arguments QUEUE PARTITION OFFSET name.
func findMessage(ctx context.Context, c *client.Client, args []string) (m client.StoredMessage, err error) {
	offset, err := strconv.ParseInt(args[2], 10, 64)
	if err != nil {
		return m, fmt.Errorf("OFFSET %q is not a whole number", args[2])
	}
	q, err := c.Queue(ctx, args[0])
	if err != nil {
		return m, err
	}
	i := slices.IndexFunc(q.Partitions, func(p client.Partition) bool { return p.Name == args[1] })
	if i < 0 {
		return m, fmt.Errorf("partition %q not found in queue %s", args[1], args[0])
	}
	return c.MessageAt(ctx, q.Partitions[i].ID, offset)
}

func (a *app) getMessage(ctx context.Context, c *client.Client, args []string) error {
	m, err := findMessage(ctx, c, args)
	if err != nil {
		return err
	}
	rows := []row{
		{"Message", m.ID},
		{"Transaction", m.TransactionID},
		{"Status", shownState(m.Status)},
		{"State", shownState(m.State)},
		{"Pushed", m.CreatedAt},
		{"Payload", m.Data},
		{},
		{"GROUP", "CONSUMED", "DELIVERIES", "LEASED-UNTIL", "NEXT-RETRY", "LAST-ERROR"},
	}
	for _, g := range m.Groups {
		if g.Consumed && g.DeadLetter != nil {
			g.LastError = &g.DeadLetter.Error
		}
		rows = append(rows, row{g.Group, g.Consumed, g.Deliveries, g.LeaseExpiresAt, g.RetryAt, g.LastError})
	}
	if m.State == wire.JobStateCompleted {
		a.notef(finishedNote)
	}
	a.noteJobState(fmt.Sprintf("%q", m.TransactionID), &m.JobState)
	return a.print(m, rows...)
}

func (a *app) deadLetterCommand() *cobra.Command {
	var groupName, reason string
	var force bool
	cmd := command(a.data, "dead-letter QUEUE PARTITION OFFSET", "Unblock a partition by dead-lettering a group's next message",
		func(ctx context.Context, c *client.Client, args []string) error {
			m, err := findMessage(ctx, c, args)
			if err != nil {
				return err
			}
			for _, g := range m.Groups {
				if reason == "" && g.LastError != nil && (g.Group == groupName || groupName == "" && g.Group == wire.QueueModeGroup) {
					reason = *g.LastError
				}
			}
			id, err := c.DeadLetterMessage(ctx, &m, groupName, reason, force)
			if err != nil {
				return err
			}
			return a.printf(map[string]string{"id": id}, "Moved %s to dead letter %s.", m.TransactionID, id)
		}, a.queueNames())
	f := cmd.Flags()
	f.StringVarP(&groupName, "group", "g", "", "`name` of the blocked consumer group")
	f.StringVar(&reason, "reason", "", "error `text` of the dead letter (default: the message's last error)")
	f.BoolVar(&force, "force", false, "end the lease if a consumer holds the message")
	return cmd
}

func (a *app) listBlocked(ctx context.Context, c *client.Client, args []string) error {
	list, err := c.BlockedPartitions(ctx, optional(args, 0), "")
	if err != nil {
		return err
	}
	if n := len(list.Partitions); list.Total > int64(n) {
		a.notef("Showing the %d most delivered of %d.", n, list.Total)
	}
	return printList(a, list.Partitions, "GROUP QUEUE PARTITION OFFSET DELIVERIES LAG NEXT-RETRY LAST-ERROR", func(b wire.BlockedPartition) row {
		return row{b.Group, b.Queue, b.Partition, b.Offset, b.Deliveries, b.Lag, b.RetryAt, b.LastError}
	})
}

func (a *app) listGroupActivity(ctx context.Context, c *client.Client, args []string) error {
	groups, err := groupsOn(ctx, c, optional(args, 0))
	if err != nil {
		return err
	}
	return printList(a, groups, "GROUP QUEUE LAG STOPPED BLOCKED LAST-POLL LAST-ACK", func(g client.Group) row {
		return row{g.Name, g.Queue, g.Lag, g.Stopped, g.BlockedPartitions, g.LastPoll, g.LastAck}
	})
}

func (a *app) backlogCommand() *cobra.Command {
	var from, to time.Time
	cmd := a.onQueue("backlog [QUEUE]", "Show pending messages over time", func(ctx context.Context, c *client.Client, args []string) error {
		points, err := c.Backlog(ctx, optional(args, 0), from, to)
		if err != nil {
			return err
		}
		return printList(a, points, "TIME PENDING LEASED", func(p wire.BacklogPoint) row { return row{p.Bucket, p.Pending, p.Processing} })
	})
	cmd.Flags().Var(parsed(&from, parsePast), "since", "start at this `time` or age (default 1h)")
	cmd.Flags().Var(parsed(&to, parsePast), "until", "end at this `time` or age")
	return cmd
}

func (a *app) listErrors(ctx context.Context, c *client.Client, args []string) error {
	signatures, err := c.ErrorSignatures(ctx, args[0])
	if err != nil {
		return err
	}
	return printList(a, signatures, "COUNT GROUPS LAST-FAILED SIGNATURE", func(s client.ErrorSignature) row {
		return row{s.Count, s.Groups, s.LastFailedAt, s.Signature}
	})
}

func (a *app) listTimerQueues(ctx context.Context, c *client.Client, _ []string) error {
	queues, err := c.TimerQueues(ctx)
	if err != nil {
		return err
	}
	return printList(a, queues, "QUEUE TIMERS", func(q wire.TimerQueue) row {
		if q.More {
			return row{q.Queue, fmt.Sprint(q.Timers, "+")}
		}
		return row{q.Queue, q.Timers}
	})
}
