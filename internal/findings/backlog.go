package findings

import (
	"cmp"
	"slices"
)

// maxBacklogRows bounds the queues, and also the groups, whose figures are kept for one cluster.
const maxBacklogRows = 100

// Backlog holds the figures of a cluster's queues and groups, the largest backlogs first. The control database stores its JSON form.
type Backlog struct {
	Queues        []QueueBacklog `json:"queues"`
	Groups        []GroupBacklog `json:"groups"`
	OmittedQueues int64          `json:"omitted_queues"`
	OmittedGroups int64          `json:"omitted_groups"`
}

// QueueBacklog holds the figures of a queue. Its oldest pending message is that of OldestGroup, or of the queue if no group reads it.
type QueueBacklog struct {
	Queue         string `json:"queue"`
	Pending       int64  `json:"pending,omitzero"`
	Delayed       int64  `json:"delayed,omitzero"`
	DeadLetters   int64  `json:"dead_letters,omitzero"`
	OldestSeconds int64  `json:"oldest_seconds,omitzero"`
	OldestGroup   string `json:"oldest_group,omitzero"`
}

// GroupBacklog holds the figures of a consumer group on one queue.
type GroupBacklog struct {
	Queue         string `json:"queue"`
	Group         string `json:"group"`
	Pending       int64  `json:"pending,omitzero"`
	OldestSeconds int64  `json:"oldest_seconds,omitzero"`
	Retrying      int64  `json:"retrying,omitzero"`
	Throttled     int64  `json:"throttled,omitzero"`
	Failing       bool   `json:"failing,omitzero"`
	Paused        bool   `json:"paused,omitzero"`
}

// Figures returns what a reading shows about the cluster's backlogs.
func (r *Queues) Figures() Backlog {
	var b Backlog
	oldest := map[string]GroupBacklog{} // by queue
	groups := []GroupBacklog{}
	for _, g := range r.Groups {
		figures := GroupBacklog{
			Queue: g.Queue, Group: g.Name, Pending: g.LagMessages, OldestSeconds: g.LagSeconds,
			Retrying: g.Retrying, Throttled: g.Throttled, Failing: g.Failing, Paused: g.PausedAt != nil,
		}
		groups = append(groups, figures)
		if g.LagMessages > 0 && g.LagSeconds >= oldest[g.Queue].OldestSeconds {
			oldest[g.Queue] = figures
		}
	}
	queues := []QueueBacklog{}
	for _, q := range r.Queues {
		queues = append(queues, QueueBacklog{
			Queue: q.Name, Pending: q.Messages.Pending, Delayed: q.Messages.Delayed, DeadLetters: q.Messages.DeadLetter,
			OldestSeconds: max(oldest[q.Name].OldestSeconds, q.NoConsumerSeconds), OldestGroup: oldest[q.Name].Group,
		})
	}
	slices.SortStableFunc(groups, func(a, b GroupBacklog) int { return cmp.Compare(b.Pending, a.Pending) })
	slices.SortStableFunc(queues, func(a, b QueueBacklog) int {
		return cmp.Or(cmp.Compare(b.Pending, a.Pending), cmp.Compare(b.DeadLetters, a.DeadLetters), cmp.Compare(b.Delayed, a.Delayed))
	})
	b.Groups, b.OmittedGroups = firstRows(groups)
	b.Queues, b.OmittedQueues = firstRows(queues)
	return b
}

func firstRows[T any](rows []T) (kept []T, omitted int64) {
	kept = rows[:min(len(rows), maxBacklogRows)]
	return kept, int64(len(rows) - len(kept))
}
