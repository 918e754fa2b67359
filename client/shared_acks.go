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
)

// maxCoalescedAcks is how many workers fill an ack. With half of them in each, the process handles one half while the server
// commits for the other. A response brings at most 128 leases.
func maxCoalescedAcks(workers int) int { return min(max((workers+1)/2, 16), 128) }

// completion is one worker's part of an ack.
type completion struct {
	list    []Settlement
	quick   bool          // it has finished before its cohort ended
	overdue chan struct{} // closed when it is time to repeat the ack
	done    chan struct{} // closed when the fields below are set

	results []AckResult // nil if the whole request failed
	err     error
	next    *batch // nil if the response brought none for this worker
}

func (c *completion) decided() bool {
	return c.results != nil && !slices.ContainsFunc(c.results, AckResult.undecided)
}

// complete sends the completions that end a lease, and asks for the worker's next batch. After a failure it goes alone.
func (d *delivery) complete(list []Settlement) (results []AckResult, next *batch, err error) {
	own := &completion{list: list, overdue: make(chan struct{}), done: make(chan struct{})}
	if d.cohort != nil && len(list) <= maxSharedAcks && d.severalLeases.Load() && !d.acksRefused.active() {
		d.cohort.finish(own)
	} else {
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

// sendCompletions sends one ack, which is repeated only after a 429. Each worker gets its results and at most one new lease.
func (w *consumer) sendCompletions(all []*completion) {
	list := make([]Settlement, 0, len(all))
	for _, c := range all {
		list = append(list, c.list...)
	}
	once, pop := w.c.underLease(leaseTerm{length: w.o.Lease}), w.nextPopAfter(len(list), len(all))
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
	if pop != nil && pop.got != nil {
		if leases = w.splitLeases(*pop.got); len(leases) == 0 {
			w.popsToSkip.Store(skipsAfterEmptyPop)
		} else {
			w.popsToSkip.Store(0)
		}
	}
	for i, c := range all {
		if c.err = err; results != nil {
			c.results, results = results[:len(c.list)], results[len(c.list):]
			c.err = ackError(c.results, outcomeUnknown(err))
		}
		if i < len(leases) {
			c.next = leases[i]
		}
		close(c.done)
	}
	if all[0].quick && len(leases) > 0 {
		<-leases[0].cohort.ended // so that the completions that wait for this request leave with the new jobs
	}
}

// nextPop is a pop that is added to an ack. See docs/design/delivery.md.
type nextPop struct {
	query     string
	onOverdue func()       // see call
	lostPops  *lostPops    // see call
	got       *popResponse // nil if the server has refused the pop
}

// nextPopAfter returns the pop for an ack that frees some workers, or nil if there is no reason to ask.
func (w *consumer) nextPopAfter(messages, workers int) *nextPop {
	if w.polling.Err() != nil || workers == 1 && messages <= maxSharedAcks && w.popsToSkip.Add(-1) >= 0 {
		return nil
	}
	n := wire.NextPop{Query: w.query(workers)}
	if n.Query.Timeout = 0; w.queue != "" {
		n.Params = wire.Params{w.queue, w.o.Partition}
	}
	return &nextPop{query: "?" + string(n.AppendQuery(nil)), lostPops: w.lostPops}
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
