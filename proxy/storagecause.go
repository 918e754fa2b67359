package proxy

import (
	"context"
	"fmt"
	"net/url"
	"sync"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/wire"
)

const (
	storageCauseTimeout = time.Second      // refusals wait for it
	storageCauseLife    = 30 * time.Second // also of a failed look-up
)

// storageCause is what takes up a cluster's storage.
type storageCause struct {
	messageBytes int64  // of all queues
	queue        string // the largest
	wire.QueueStorage
}

// explainStorage adds the cause to a storage refusal, if the cell reports it in time. A cluster's refusals share one look-up.
func (g *Gateway) explainStorage(ex *exchange, e *wire.Error) {
	if e.Code != wire.StorageQuotaExceeded || e.Limit.Limit == 0 {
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
	var list struct {
		Queues []struct {
			Name          string
			RetainedBytes int64
		}
	}
	err = g.cells.Read(ctx, c, "/api/v1/resources/queues", &list)
	for _, q := range list.Queues {
		if cause.messageBytes += q.RetainedBytes; q.RetainedBytes > cause.RetainedBytes {
			cause.queue, cause.RetainedBytes = q.Name, q.RetainedBytes
		}
	}
	if err == nil && cause.queue != "" {
		err = g.cells.Read(ctx, c, "/api/v1/resources/queues/"+url.PathEscape(cause.queue)+"/storage", &cause.QueueStorage)
	}
	return cause, err
}

// describe returns a sentence about the largest part of the used bytes.
func (s *storageCause) describe(used int64, withNames bool) string {
	if s.messageBytes*2 < used {
		return fmt.Sprintf("Queues hold %d bytes; the rest is dead letters, timers, stream state, trace events or pushes in progress", s.messageBytes)
	}
	var holder wire.GroupStorage
	if len(s.HeldBy) > 0 {
		holder = s.HeldBy[0]
	}
	queue, group := "The largest queue", "a consumer group"
	if withNames {
		queue, group = fmt.Sprintf("The largest queue, %q,", s.queue), fmt.Sprintf("group %q", holder.Group)
	}
	switch {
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
