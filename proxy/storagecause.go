package proxy

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/wire"
)

const (
	storageCauseTimeout = time.Second      // refusals wait for it
	storageCauseLife    = 30 * time.Second // also of a failed look-up
	// storageCandidates is how many queues are examined for each of messages, dead letters and timers.
	storageCandidates = 3
)

// storageCause is what takes up a cluster's storage.
type storageCause struct {
	messageBytes int64  // of all queues
	queue        string // the largest, with its dead letters and timers
	wire.QueueStorage
}

// explainStorage adds the cause to a storage refusal, if the cell reports it in time. A cluster's refusals share one look-up.
func (g *Gateway) explainStorage(ex *exchange, e *wire.Error) {
	if e.Code != wire.StorageQuotaExceeded || e.Limit.Limit == 0 {
		return
	}
	if ex.parser.Confinement != nil { // the usage would show when other users get messages
		e.Detail, e.Limit.Used, ex.report.Remaining = "the cluster has no storage left for this request", e.Limit.Limit, 0
		return
	}
	c := ex.cluster
	find, shared := g.storageCauses.LoadOrStore(c.ID, sync.OnceValues(func() (storageCause, error) { return g.findStorageCause(c) }))
	if !shared {
		time.AfterFunc(storageCauseLife, func() { g.storageCauses.Delete(c.ID) })
	}
	cause, err := find.(func() (storageCause, error))()
	if err != nil {
		g.log.Debug("cannot find the cause of a storage refusal", "cluster", c.Slug, "err", err)
	} else if e.Limit.Used > 0 {
		mayRead := auth.Allow(g.cache.Snapshot(), &ex.principal, c, wire.ClassRead) == nil
		e.Detail += ". " + cause.describe(int64(e.Limit.Used), mayRead)
	}
}

func (g *Gateway) findStorageCause(c *plans.Cluster) (cause storageCause, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), storageCauseTimeout)
	defer cancel()
	var list struct{ Queues []listedQueue }
	if _, err := g.cells.Read(ctx, c, "/api/v1/resources/queues", &list); err != nil {
		return cause, err
	}
	for _, q := range list.Queues {
		cause.messageBytes += q.RetainedBytes
	}
	names := largestCandidates(list.Queues)
	reports := make([]wire.QueueStorage, len(names))
	var reads errgroup.Group
	for i, name := range names {
		reads.Go(func() error {
			_, err := g.cells.Read(ctx, c, "/api/v1/resources/queues/"+url.PathEscape(name)+"/storage", &reports[i])
			return err
		})
	}
	err = reads.Wait()
	for i, report := range reports {
		if totalBytes(&report) > totalBytes(&cause.QueueStorage) {
			cause.queue, cause.QueueStorage = names[i], report
		}
	}
	return cause, err
}

type listedQueue struct {
	Name          string
	RetainedBytes int64
	Messages      struct{ DeadLetter, Delayed int64 }
}

// largestCandidates names the queues that may hold the most. The list has the size of messages, but only counts dead letters and timers.
func largestCandidates(queues []listedQueue) (names []string) {
	for _, amount := range []func(listedQueue) int64{
		func(q listedQueue) int64 { return q.RetainedBytes },
		func(q listedQueue) int64 { return q.Messages.DeadLetter },
		func(q listedQueue) int64 { return q.Messages.Delayed },
	} {
		slices.SortStableFunc(queues, func(a, b listedQueue) int { return cmp.Compare(amount(b), amount(a)) })
		for _, q := range queues[:min(len(queues), storageCandidates)] {
			if amount(q) > 0 && !slices.Contains(names, q.Name) {
				names = append(names, q.Name)
			}
		}
	}
	return names
}

func totalBytes(s *wire.QueueStorage) int64 {
	return s.RetainedBytes + s.DeadLetterBytes + s.TimerBytes
}

// describe returns a sentence about the largest part of the used bytes.
func (s *storageCause) describe(used int64, withNames bool) string {
	var holder wire.GroupStorage
	if len(s.HeldBy) > 0 {
		holder = s.HeldBy[0]
	}
	queue, group := "The largest queue", "a consumer group"
	if withNames {
		queue, group = fmt.Sprintf("The largest queue, %q,", s.queue), fmt.Sprintf("group %q", holder.Group)
	}
	switch {
	case s.TimerBytes > max(s.RetainedBytes, s.DeadLetterBytes):
		return fmt.Sprintf("%s keeps %d bytes of timers and delayed jobs until they are due or you cancel them", queue, s.TimerBytes)
	case s.DeadLetterBytes > s.RetainedBytes:
		return fmt.Sprintf("%s keeps %d bytes of dead letters until you replay or delete them", queue, s.DeadLetterBytes)
	case s.messageBytes*2 < used:
		const rest = "the rest is dead letters, timers, stream state, trace events or pushes in progress"
		return fmt.Sprintf("Queues hold %d bytes; %s", s.messageBytes, rest)
	case holder.Bytes > s.CompletedBytes:
		return fmt.Sprintf("%s keeps about %d bytes until %s finishes its oldest messages", queue, holder.Bytes, group)
	case s.CompletedBytes == 0:
		return fmt.Sprintf("%s has %d bytes that no consumer group reads, so consume or clear them, or set retentionSeconds and retentionEnabled",
			queue, s.RetainedBytes)
	case s.CompletedRetentionSeconds > 0:
		return fmt.Sprintf("%s keeps about %d bytes of completed messages for %d seconds", queue, s.CompletedBytes, s.CompletedRetentionSeconds)
	}
	return fmt.Sprintf("%s keeps about %d bytes of completed messages until you set retentionEnabled and completedRetentionSeconds", queue, s.CompletedBytes)
}
