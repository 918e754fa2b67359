// Package joblist holds what the store and package browse exchange to list jobs and show their states.
package joblist

import (
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// Filter selects unfinished jobs. Zero fields select all, but State is required, and waiting jobs need a Group.
type Filter struct {
	State, Group                      string
	Queue, Partition, Namespace, Task string
	From, Before                      time.Time
}

// Position is a place in the order of a list. The zero value is the start.
type Position struct {
	Queue, Partition, Group string
	Offset                  int64
}

// Job is a message that a group has not finished.
type Job struct {
	Position
	PartitionID  int64
	PartitionUID uuid.UUID
	Delivery     wire.Delivery
	Segment      struct { // assignable to store.SegmentHead
		Base, End int64
		CreatedAt time.Time
		RawBytes  int64
	}
}

// DelayedPosition is a place in the order of delayed jobs. The zero value is the start.
type DelayedPosition struct {
	Queue     string
	DeliverAt time.Time
	Arrival   *time.Time // orders jobs with the same time; nil before the first page
	Key       string
}

// DelayedPage selects a page of delayed jobs. Queue may be empty, and then so must Partition.
type DelayedPage struct {
	Queue, Partition string
	After            DelayedPosition
	Limit, MaxBytes  int
	Payloads         bool
}

// Delayed is a pending timer.
type Delayed struct {
	DelayedPosition
	Partition        string
	PartitionID      int64
	PartitionUID, ID uuid.UUID
	TransactionID    string
	CreatedAt        time.Time
	Payload          []byte // as stored
	Encrypted        bool
}

// State returns the job's state.
func (d *Delayed) State() wire.JobState {
	return wire.JobState{State: wire.JobStateDelayed, DeliverAt: new(d.DeliverAt.UTC().Truncate(time.Millisecond)), TimerKey: d.Key}
}
