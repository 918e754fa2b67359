package browse

import (
	"slices"
	"time"

	"github.com/queengate/queengate/broker/internal/joblist"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// deliveryStatus is how Queen describes a message. It is coarser than the job's state.
type deliveryStatus struct {
	status      string
	queueStatus string // in the default group; "" if that does not read the partition
	consumedBy  int    // named groups that have finished it
	groups      int    // named groups
	leasedUntil time.Time
	retries     int // before it became a dead letter
}

// decidesStatus reports whether a reader counts for the status. The default group does only if it is the only reader.
func decidesStatus(l *store.BrowsePartition, group string) bool {
	return group != wire.QueueModeGroup || len(l.Cursors) <= 1
}

// statusOf maps the ranges that hold a message to its status.
func statusOf(l *store.BrowsePartition, ranges []*joblist.Range) deliveryStatus {
	s := deliveryStatus{status: statusCompleted, groups: len(l.Cursors)}
	if slices.ContainsFunc(l.Cursors, func(c store.BrowseCursor) bool { return c.Group == wire.QueueModeGroup }) {
		s.queueStatus, s.groups = statusCompleted, s.groups-1
	}
	s.consumedBy = s.groups
	for _, r := range ranges {
		if r.Job.State == wire.JobStateDead {
			s.status, s.retries = statusDead, int(r.Job.Failures-1)
		}
		if !r.Unfinished() || r.Removed && r.Group == "" {
			continue
		}
		status := statusPending
		if r.Job.State == wire.JobStateRunning {
			status = statusProcessing
		}
		if decidesStatus(l, r.Group) && (s.status == statusCompleted || s.status == statusPending) {
			s.status = status
		}
		if r.Group == wire.QueueModeGroup {
			s.queueStatus = status
		} else {
			s.consumedBy = max(s.consumedBy-1, 0)
		}
		if r.LeasedUntil.After(s.leasedUntil) {
			s.leasedUntil = r.LeasedUntil
		}
	}
	return s
}

// browseMode says how the partitions of a response are read.
type browseMode struct {
	queue  bool
	groups map[string]struct{}
}

func (m *browseMode) learn(lanes []*store.BrowsePartition) {
	for _, l := range lanes {
		for _, c := range l.Cursors {
			if c.Group == wire.QueueModeGroup {
				m.queue = true
				continue
			}
			if m.groups == nil {
				m.groups = map[string]struct{}{}
			}
			m.groups[c.Group] = struct{}{}
		}
	}
}

type modeJSON struct {
	HasQueueMode bool   `json:"hasQueueMode"`
	BusGroups    int    `json:"busGroupsCount"`
	Type         string `json:"type"`
}

func (m *browseMode) summary() modeJSON {
	kind := "none"
	switch {
	case m.queue && len(m.groups) > 0:
		kind = "hybrid"
	case m.queue:
		kind = "queue"
	case len(m.groups) > 0:
		kind = "bus"
	}
	return modeJSON{m.queue, len(m.groups), kind}
}
