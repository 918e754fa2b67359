package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// batch is the messages of one lease.
type batch struct {
	messages []Message
	leasedAt time.Time // the earliest time at which the lease may have begun
	received time.Time // the latest
	cohort   *cohort   // nil if the consumer does not share acks
	startBy  time.Time // zero unless it is a prefetched job
}

func (b *batch) prefetched() bool { return !b.startBy.IsZero() }

func (b *batch) overdue() bool { return time.Now().After(b.startBy) }

// delivery is one lease on its way through a consumer: open, run and close. Other files have its parts:
//
//	delivery_handle.go  passing its messages to the handler
//	delivery_settle.go  turning their outcomes into acks
//	lease.go            what the server has settled, also at a handler's own request
//	renewal.go          keeping the lease
type delivery struct {
	*consumer

	cohort     *cohort
	messages   []Message
	partitions map[string]*leasedPartition // by id
	ctx        context.Context             // of handlers
	cancel     context.CancelCauseFunc
	slow       *time.Ticker // see slowHandler

	decided []bool // per message
	unsent  []Settlement
	sentAt  time.Time

	workerLeft bool // its worker has gone on to a prefetched job, so the last ack brings no batch for it

	renewing     sync.WaitGroup // keepLease and its requests
	stopRenewals func()

	lastAck atomic.Bool // it is under way, so its result decides whether the lease was lost
	expired atomic.Bool // the lease was given up at its deadline; see giveUpLease
	watched *watchedPartition

	mu        sync.Mutex // guards the times below and the lease state of partitions, which handlers and renewals change too
	renewedAt time.Time  // handlers may start for one lease length after it
	expiry    time.Time
}

// open starts a delivery, whose lease is renewed until close.
func (w *consumer) open(b *batch) *delivery {
	d := &delivery{
		consumer: w, cohort: b.cohort, messages: b.messages, decided: make([]bool, len(b.messages)),
		sentAt: time.Now(), renewedAt: b.leasedAt, expiry: b.received.Add(w.o.Lease),
	}
	d.ctx, d.cancel = handlerContext(w.handling)
	d.register()
	d.stopRenewals = d.startRenewals()
	return d
}

// run calls handle, and decides to release the messages that it has left.
func (d *delivery) run(handle func(*delivery)) {
	d.slow = time.NewTicker(slowHandler)
	defer d.slow.Stop()
	unwatch := d.watch()
	d.cohort.start()
	handle(d)
	unwatch()
	for i := range d.messages {
		if !d.decided[i] {
			d.decide(i, outcome{status: Released})
		}
	}
}

// close sends the last settlements. It returns the worker's next batch, if their response has brought one.
func (d *delivery) close() (next *batch) {
	defer d.unregister()
	defer d.stopRenewals()
	d.yieldToPolls()
	d.cancel(nil)
	d.lastAck.Store(true)
	return d.flush(d.polling.Err() == nil && !d.expired.Load())
}

func (d *delivery) partition(i int) *leasedPartition { return d.partitions[d.messages[i].PartitionID] }

func (d *delivery) interrupted() bool { return d.polling.Err() != nil || d.ctx.Err() != nil }
