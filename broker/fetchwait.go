package broker

import (
	"maps"
	"time"

	"github.com/queengate/queengate/broker/internal/transfer"
	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/wire"
)

const (
	// fetchPause is the shortest interval between the rereads of a waiting fetch, for partitions under constant writes.
	fetchPause = 20 * time.Millisecond
	// maxOtherPartitions bounds fetchCall.others.
	maxOtherPartitions = 4096
)

// wait reads until there is enough or the deadline passes. Each wake-up rereads only the partitions that have changed.
func (f *fetchCall) wait(until time.Time) error {
	w, err := f.readAndWatch()
	if w == nil {
		return err
	}
	defer w.Leave()
	gone := f.x.WatchClient()
	for err == nil && !f.enough() {
		f.x.EndTurn()
		switch w.Wait(until, gone) {
		case park.Ready:
			if f.b.fences.Closed(f.x.Caller.Tenant) {
				return transfer.ErrMoving
			}
		case park.Full:
			return &wire.Error{Code: wire.BrokerOverloaded, Detail: "too many polls are waiting", RetryAfter: time.Second}
		case park.Gone:
			f.x.Withdraw()
			httpkit.WriteNoContent(f.x.Ctx)
			return nil
		default:
			return f.read() // pushes to other brokers may not have been announced yet
		}
		if f.req.MinBytes > 1 {
			select {
			case <-time.After(fetchPause):
			case <-gone:
			}
		}
		err = f.reread(w.Changed())
	}
	return err
}

// readAndWatch reads all entries and, unless that is enough, returns a watch on their partitions. The partitions' ids
// come from the read, so the whole queues are watched meanwhile.
func (f *fetchCall) readAndWatch() (*park.Watch, error) {
	interests := make([]park.Interest, len(f.req.Entries))
	for i := range interests {
		interests[i].Queue = f.req.Entries[i].Queue
	}
	queues := f.b.park.Watch(f.x.Caller.Tenant, interests)
	defer queues.Leave()
	if err := f.read(); err != nil || f.enough() {
		return nil, err
	}
	for i := range interests {
		interests[i].Partition = f.ranges[i].PartitionID
	}
	w := f.b.park.Watch(f.x.Caller.Tenant, interests)
	if err := f.reread(queues.Changed()); err != nil {
		w.Leave()
		return nil, err
	}
	return w, nil
}

// reread updates the ranges of the changed partitions. An id that the fetch has not met before may belong to an entry
// whose partition did not exist, so those entries are read too, once per new id.
func (f *fetchCall) reread(changed map[int64]struct{}, all bool) error {
	if all {
		return f.read()
	}
	unknown := maps.Clone(changed)
	for i := range f.ranges {
		delete(unknown, f.ranges[i].PartitionID)
	}
	maps.DeleteFunc(unknown, func(id int64, _ struct{}) bool { _, met := f.others[id]; return met })
	var places []int
	var entries []wire.FetchEntry
	for i := range f.ranges {
		id := f.ranges[i].PartitionID
		if _, marked := changed[id]; marked || id == 0 && len(unknown) > 0 {
			places, entries = append(places, i), append(entries, f.req.Entries[i])
		}
	}
	found, err := f.find(entries)
	if err != nil {
		return err
	}
	for n, i := range places {
		if found[n].Incarnation != f.ranges[i].Incarnation {
			return f.read() // the database has restarted or failed over, so all ids are invalid
		}
		f.ranges[i] = found[n]
	}
	if f.others == nil || len(f.others) > maxOtherPartitions {
		f.others = unknown
	} else {
		maps.Copy(f.others, unknown)
	}
	return nil
}
