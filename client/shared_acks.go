package client

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/queengate/queengate/wire"
)

// Workers that complete their batches at about the same time share one ack, which asks for a new lease for each of them.

const (
	// maxSharedAcks is the size of the largest batch that shares its ack.
	maxSharedAcks = 8
	// minSharingWorkers is the fewest workers that save more by sharing than they lose by waiting for each other.
	minSharingWorkers = 5
	// skipsAfterEmptyPop is how many lone completions do not ask for a lease after one has asked in vain. Each pop is charged.
	skipsAfterEmptyPop = 15
	// maxLeasesPerPop is the server's limit.
	maxLeasesPerPop = 128
	// backgroundSpacing is the time between the acks for which no worker waits. Fewer requests cost both sides less CPU time.
	backgroundSpacing = 10 * time.Millisecond
)

// maxCoalescedAcks is how many of a consumer's leases fill an ack. With half of them in each, the process handles one half while
// the server commits for the other.
func maxCoalescedAcks(leases int) int { return min(max((leases+1)/2, 16), maxLeasesPerPop) }

// completion is one worker's part of an ack.
type completion struct {
	list       []Settlement
	began      time.Time
	workerLeft bool          // see delivery
	quick      bool          // it has finished before its cohort ended
	overdue    chan struct{} // closed when it is time to repeat the ack
	done       chan struct{} // closed when the fields below are set

	results []AckResult // nil if the whole request failed
	err     error
	next    *batch // nil if the response brought none for this worker
}

func (c *completion) decided() bool {
	return c.results != nil && !slices.ContainsFunc(c.results, AckResult.undecided)
}

// complete sends the completions that end a lease, and asks for the worker's next batch. After a failure it goes alone.
func (d *delivery) complete(list []Settlement) (results []AckResult, next *batch, err error) {
	own := &completion{list: list, began: time.Now(), workerLeft: d.workerLeft, overdue: make(chan struct{}), done: make(chan struct{})}
	mayShare := len(list) <= maxSharedAcks && d.severalLeases.Load() && !d.acksRefused.active()
	switch {
	case mayShare && d.workerLeft: // its wait costs no worker's time, however few there are
		d.backgroundAcks.add(own)
	case mayShare && d.cohort != nil:
		d.cohort.finish(own)
	default:
		go d.sendCompletions([]*completion{own})
	}
	select {
	case <-own.done:
	case <-own.overdue:
		return d.repeatOverdue(own)
	}
	if own.decided() {
		return own.results, own.next, own.err
	}
	if own.next != nil { // it must not wait for a worker that is retrying
		var release sync.WaitGroup
		defer release.Wait()
		release.Go(func() { d.release(own.next) })
	}
	c := d.c.underLease(d.term())
	e, failed := errors.AsType[*Error](own.err)
	if !failed {
		results, err = c.repeatUndecided(d.settling, list, own.results, own.err)
		return results, nil, err
	}
	if e.Status != http.StatusTooManyRequests && e.Temporary() && !sleep(d.settling, c.pauseAfter(1, e)) {
		return nil, nil, e
	}
	if results, err = c.settle(d.settling, list); results != nil {
		err = ackError(results, outcomeUnknown(e) || outcomeUnknown(err))
	}
	return results, nil, err
}

var errOverdue = errors.New("no response to an ack within a third of the lease")

// repeatOverdue repeats an ack whose connection may be silent. The first response may still come, and its lease is then
// used or released.
func (d *delivery) repeatOverdue(own *completion) (results []AckResult, next *batch, err error) {
	ctx, cancel := context.WithCancel(d.settling)
	defer cancel()
	handOver, left := make(chan struct{}), make(chan struct{})
	defer close(left)
	d.lateAcks.Go(func() {
		<-own.done
		if own.decided() {
			cancel()
			select {
			case handOver <- struct{}{}:
				return
			case <-left:
			}
		}
		close(handOver)
		d.release(own.next)
	})
	c := d.c.underLease(d.term())
	c.logRetry(ctx, 1, 0, errOverdue)
	if results, err = c.settle(ctx, own.list); err == nil {
		return results, nil, nil // the first request had not arrived, so its response is not worth a wait
	}
	select {
	case _, ok := <-handOver:
		if ok {
			return own.results, own.next, ackError(own.results, true)
		}
	case <-time.After(d.o.Lease):
	}
	if results != nil {
		err = ackError(results, true)
	}
	return results, nil, err
}

// sendCompletions sends one ack, which is repeated only after a 429. Each completion gets its results, and each free
// worker at most one new lease.
func (w *consumer) sendCompletions(all []*completion) {
	list := make([]Settlement, 0, len(all))
	var free []*completion
	for _, c := range all {
		list = append(list, c.list...)
		if !c.workerLeft {
			free = append(free, c)
		}
	}
	var pop *nextPop
	lone := len(all) == 1 && len(list) <= maxSharedAcks
	if w.polling.Err() == nil && (!lone || w.popsToSkip.Add(-1) < 0) {
		pop = w.nextPopFor(len(free))
	}
	if pop != nil && pop.prefetch != nil {
		w.background.Add(1) // its jobs may have to be returned
		defer w.background.Done()
	}
	once := w.c.underLease(leaseTerm{length: w.o.Lease})
	once.retry.Attempts = 1
	if pop != nil {
		pop.onOverdue = sync.OnceFunc(func() {
			for _, c := range all {
				close(c.overdue)
			}
		})
	}
	results, err := once.sendAcks(w.settling, list, pop)
	if e, ok := errors.AsType[*Error](err); ok && tooLarge(e) && len(all) > 1 {
		w.acksRefused.start(aloneAfterRefusal)
	}
	var leases []*batch
	if pop != nil {
		leases = w.receiveNext(pop, free, time.Since(all[0].began))
	}
	for _, c := range all {
		if c.err = err; results != nil {
			c.results, results = results[:len(c.list)], results[len(c.list):]
			c.err = ackError(c.results, outcomeUnknown(err))
		}
		close(c.done)
	}
	if all[0].quick && len(leases) > 0 {
		<-leases[0].cohort.ended // so that the completions that wait for this request leave with the new jobs
	}
}

// receiveNext gives the first leases of a pop to the free workers and the others to the buffer, and returns them all.
func (w *consumer) receiveNext(pop *nextPop, free []*completion, took time.Duration) (leases []*batch) {
	if pop.got != nil {
		if leases = w.splitLeases(*pop.got); len(leases) == 0 && len(free) > 0 { // a refused prefetch says nothing about the queue
			w.popsToSkip.Store(skipsAfterEmptyPop)
		} else {
			w.popsToSkip.Store(0)
		}
	}
	served := min(len(free), len(leases))
	for i := range served {
		free[i].next = leases[i]
	}
	w.estimate.noteResponse(pop.got != nil && pop.got.Prefetch, took)
	w.buffer.receive(pop.prefetch, leases[served:])
	prefetch, _ := w.estimate.wanted()
	w.acks.setLimit(maxCoalescedAcks(w.o.Workers + prefetch))
	w.backgroundAcks.setLimit(maxCoalescedAcks(w.o.Workers + prefetch))
	return leases
}

// nextPop is a pop that is added to an ack. See docs/design/delivery.md.
type nextPop struct {
	query     string
	prefetch  *prefetchRequest // nil if it asks only for free workers
	onOverdue func()           // see call
	lostPops  *lostPops        // see call
	got       *popResponse     // nil if the server has refused the pop
}

// nextPopFor returns the pop for an ack that frees some workers, or nil if neither they nor the buffer need a job.
func (w *consumer) nextPopFor(workers int) *nextPop {
	n := wire.NextPop{Query: w.query(workers)}
	prefetch := w.buffer.ask(maxLeasesPerPop - workers)
	if prefetch != nil {
		n.Query.Prefetch = prefetch.jobs
	} else if workers == 0 {
		return nil
	}
	if n.Query.Timeout = 0; w.queue != "" {
		n.Params = wire.Params{w.queue, w.o.Partition}
	}
	return &nextPop{query: "?" + string(n.AppendQuery(nil)), prefetch: prefetch, lostPops: w.lostPops}
}

// decodeAcksAndNext returns the results of an ack of count messages, and gives next its batch. next may be nil.
func (r *reply) decodeAcksAndNext(count int, next *nextPop) ([]AckResult, error) {
	if next == nil || !bytes.HasPrefix(r.body, []byte(wire.NextPrefix)) {
		return r.decodeAckResults(count)
	}
	got, err := r.decodePop()
	if err != nil {
		return nil, err
	}
	next.got = &got
	return got.Acks, nil
}
