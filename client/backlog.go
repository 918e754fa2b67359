package client

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"sync"
	"time"
)

// A consumer warns once if a partition has a backlog at backlogChecks checks in a row, while it has fewer partitions at work
// than workers.
const (
	backlogCheckEvery = 4 * time.Second
	backlogChecks     = 3
)

// backlogWatch finds out when the order of a partition keeps a consumer from using its workers.
type backlogWatch struct {
	mu         sync.Mutex // guards partitions and their fields
	partitions map[queuePartition]*watchedPartition
}

type queuePartition struct{ queue, partition string }

type watchedPartition struct {
	batches   int       // being handled
	unstarted bool      // messages of the last batch wait behind the current one
	retryAt   time.Time // of a message that others wait behind
	behind    bool      // since the last check, a full batch has arrived late
	unordered bool      // so its order holds no job back, though a rate limit may
	checks    int
}

// defaultBatch is the server's batch size for a pop that names none.
const defaultBatch = 200

// watch records the start of a delivery, under the partition of its first message. The returned function records its end.
func (d *delivery) watch() (end func()) {
	b, m := &d.backlog, &d.messages[0]
	key := queuePartition{m.Queue, m.Partition}
	b.mu.Lock()
	defer b.mu.Unlock()
	p := b.partitions[key]
	if p == nil {
		if p = new(watchedPartition); len(b.partitions) < d.o.Workers {
			b.partitions[key] = p
		}
	}
	p.batches++
	p.unstarted, p.retryAt, p.unordered, d.watched = false, time.Time{}, m.Unordered, p
	full := len(d.messages) == d.o.Batch || d.o.Batch == 0 && len(d.messages) == defaultBatch
	p.behind = p.behind || full && m.DeliveryAttempt == 1 && time.Since(m.CreatedAt) > time.Second
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		p.batches--
	}
}

// noteProgress records that message i is being handled, or comes back after delay.
func (d *delivery) noteProgress(i int, delay time.Duration) {
	if d.o.Workers == 1 || d.partition(i) != d.partition(0) {
		return
	}
	d.backlog.mu.Lock()
	defer d.backlog.mu.Unlock()
	if d.watched.unstarted = d.messages[i].Offset < d.partition(i).last; d.watched.unstarted && delay > 0 {
		d.watched.retryAt = time.Now().Add(delay)
	}
}

// check returns a partition that has been busy for long, if any, and whether it is known to have a backlog.
func (b *backlogWatch) check(workers int) (suspect *queuePartition, backlog bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	idle := len(b.partitions) < workers
	for key, p := range b.partitions {
		held := p.batches > 0 || time.Now().Before(p.retryAt)
		if !held && !p.behind {
			delete(b.partitions, key)
			continue
		}
		if p.checks++; !idle || p.batches > 1 || p.unordered {
			p.checks = 0
		}
		if p.checks == backlogChecks {
			if p.checks = 0; !backlog {
				suspect, backlog = &key, p.behind || held && p.unstarted
			}
		}
		p.behind = false
	}
	return suspect, backlog
}

// warnOfBacklog runs until it has warned, the queue turns out to be unordered, or the consumer stops.
func (w *consumer) warnOfBacklog() {
	mayRead := true
	for w.o.Workers > 1 && sleep(w.polling, backlogCheckEvery) {
		suspect, backlog := w.backlog.check(w.o.Workers)
		if suspect == nil {
			continue
		}
		if mayRead {
			unordered, ready, err := w.askForBacklog(w.polling, suspect.queue, !backlog)
			if unordered && w.queue != "" {
				return
			}
			e, refused := errors.AsType[*Error](err)
			mayRead, backlog = !refused || e.Status != http.StatusForbidden, !unordered && (backlog || ready)
		}
		if backlog && w.polling.Err() == nil {
			w.c.log().Warn("queengate: a partition has a backlog while workers are idle, because a partition runs one handler at a time; "+
				"if its messages need no order, configure the queue as Unordered, or else use more partitions",
				"queue", suspect.queue, "group", w.o.Group, "partition", suspect.partition)
			return
		}
	}
}

// askForBacklog reads whether a queue is unordered and, with depth, whether messages wait in it. Only the server knows what
// was pushed behind a slow message.
func (w *consumer) askForBacklog(ctx context.Context, queue string, depth bool) (unordered, ready bool, err error) {
	once := w.c.withoutRetries()
	var response struct {
		Options struct{ Unordered bool }
		Ready   int64
	}
	path := "/api/v1/resources/queues/" + url.PathEscape(queue)
	_, err = once.ask(ctx, &call{method: "GET", path: path + "?limit=1", repeatable: true}, &response)
	if err == nil && depth && !response.Options.Unordered {
		_, err = once.ask(ctx, &call{method: "GET", path: path + "/depth?limit=1&group=" + url.QueryEscape(w.o.Group), repeatable: true}, &response)
	}
	return response.Options.Unordered, response.Ready > 0, err
}
