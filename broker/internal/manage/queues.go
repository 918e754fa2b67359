package manage

import (
	"context"
	"strconv"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// configure creates a queue or sets its options, and returns the effective ones.
func (api *API) configure(x *httpapi.Exchange) error {
	req, err := wire.ScanConfigure(x.Ctx.PostBody())
	if err != nil {
		return err
	}
	ctx, cancel := httpapi.DBContext()
	defer cancel()
	if err := api.checkEncryptionKey(ctx, x.Caller.Tenant, &req); err != nil {
		return err
	}
	q, err := api.DB.Configure(ctx, x.Caller.Tenant, &req, api.ConfigureMode, x.Caller.Caps)
	if err != nil {
		return err
	}
	api.OnConfigured(x.Caller.Tenant, req.Queue)
	if q.Options.EncryptionEnabled && !api.Keys.Seals() {
		api.Log.Warn("no active encryption key; this broker rejects pushes to the encrypted queue", "tenant", q.Tenant, "queue", q.Name)
	}
	x.Reply(fasthttp.StatusOK, func(dst []byte) []byte {
		dst = append(dst, `{"configured":true,"queueId":`...)
		dst = wire.AppendUUID(dst, q.UID)
		dst = append(dst, `,"partitionId":null,"queue":`...)
		dst = wire.AppendString(dst, q.Name)
		dst = append(dst, `,"namespace":`...)
		dst = wire.AppendString(dst, q.Options.Namespace)
		dst = append(dst, `,"task":`...)
		dst = wire.AppendString(dst, q.Options.Task)
		dst = append(dst, `,"storage":"segments","options":`...)
		return append(wire.AppendOptions(dst, q.Options), '}')
	})
	return nil
}

// deleteQueue removes a queue with all it holds: 200 whether or not it was there.
func (api *API) deleteQueue(x *httpapi.Exchange) error {
	name := x.Params[0]
	ctx, cancel := httpapi.DBContext()
	defer cancel()
	existed, partitions, err := api.DB.DeleteQueue(ctx, x.Caller.Tenant, name)
	if err != nil {
		return err
	}
	api.OnDeleted(x.Caller.Tenant, name, partitions)
	x.Reply(fasthttp.StatusOK, func(dst []byte) []byte {
		dst = append(dst, `{"deleted":`...)
		dst = strconv.AppendBool(dst, existed)
		dst = append(dst, `,"queue":`...)
		dst = wire.AppendString(dst, name)
		dst = append(dst, `,"existed":`...)
		dst = strconv.AppendBool(dst, existed)
		if !existed {
			dst = append(dst, `,"message":"Queue not found, nothing was deleted"`...)
		}
		return append(dst, '}')
	})
	return nil
}

// listQueues returns the tenant's matching queues, including the options that Queen's CLI reads.
func (api *API) listQueues(x *httpapi.Exchange) error {
	f, err := parseFilter(x, 0)
	if err != nil {
		return err
	}
	ctx, cancel := httpapi.DBContext()
	defer cancel()
	queues, err := api.DB.Queues(ctx, x.Caller.Tenant, f)
	if err != nil {
		return err
	}
	x.Reply(fasthttp.StatusOK, func(dst []byte) []byte {
		dst = append(dst, `{"queues":[`...)
		for i := range queues {
			q := &queues[i]
			if i > 0 {
				dst = append(dst, ',')
			}
			dst = appendQueueHead(dst, &q.Queue)
			dst = httpapi.AppendInt(dst, `,"partitions":`, q.Partitions)
			dst = httpapi.AppendInt(dst, `,"retainedBytes":`, q.RetainedBytes)
			dst = httpapi.AppendInt(dst, `,"segments":{"segments":`, q.Segments)
			dst = httpapi.AppendInt(dst, `,"messages":`, q.Total)
			dst = httpapi.AppendInt(dst, `},"messages":{"total":`, q.Total)
			dst = httpapi.AppendInt(dst, `,"pending":`, q.Pending)
			dst = httpapi.AppendInt(dst, `,"processing":`, q.Processing)
			dst = httpapi.AppendInt(dst, `},"partitionCount":`, q.Partitions)
			dst = httpapi.AppendInt(dst, `,"priority":`, int64(q.Options.Priority))
			dst = httpapi.AppendInt(dst, `,"leaseTime":`, int64(q.Options.LeaseTime))
			dst = httpapi.AppendInt(dst, `,"retryLimit":`, int64(q.Options.RetryLimit))
			dst = httpapi.AppendInt(dst, `,"maxSize":`, int64(q.Options.MaxSize))
			dst = append(dst, `,"encryptionEnabled":`...)
			dst = strconv.AppendBool(dst, q.Options.EncryptionEnabled)
			dst = append(dst, '}')
		}
		return append(dst, `]}`...)
	})
	return nil
}

// QueueInPath returns the queue that the path names with its partitions; wire.NotFound when there is none.
func QueueInPath(ctx context.Context, db QueueReader, x *httpapi.Exchange) (*store.Queue, []store.PartitionDetail, error) {
	q, err := db.LookupQueue(ctx, x.Caller.Tenant, x.Params[0])
	if err != nil {
		return nil, nil, err
	}
	if q == nil {
		return nil, nil, wire.Errorf(wire.NotFound, "Queue not found")
	}
	parts, err := db.QueuePartitions(ctx, q)
	return q, parts, err
}

// queueDetail returns one queue, its options and its partitions, or 404.
func (api *API) queueDetail(x *httpapi.Exchange) error {
	ctx, cancel := httpapi.DBContext()
	defer cancel()
	q, parts, err := QueueInPath(ctx, api.DB, x)
	if err != nil {
		return err
	}
	x.Reply(fasthttp.StatusOK, func(dst []byte) []byte {
		dst = appendQueueHead(dst, q)
		dst = append(dst, `,"options":`...)
		dst = wire.AppendOptions(dst, q.Options)
		dst = append(dst, `,"partitions":[`...)
		var total store.Counts
		var bytes, segments int64
		for i := range parts {
			p := &parts[i]
			if i > 0 {
				dst = append(dst, ',')
			}
			dst = append(dst, `{"id":`...)
			dst = wire.AppendUUID(dst, p.UID)
			dst = append(dst, `,"name":`...)
			dst = wire.AppendString(dst, p.Name)
			dst = append(dst, `,"createdAt":`...)
			dst = httpapi.AppendTime(dst, p.Created)
			dst = append(dst, `,"stats":`...)
			dst = appendCounts(dst, p.Counts)
			dst = append(dst, `,"oldestMessage":`...)
			dst = httpapi.AppendTime(dst, p.Oldest)
			dst = append(dst, `,"newestMessage":`...)
			dst = httpapi.AppendTime(dst, p.Newest)
			dst = append(dst, '}')
			total.Total += p.Total
			total.Pending += p.Pending
			total.Processing += p.Processing
			total.DeadLetter += p.DeadLetter
			bytes += p.RetainedBytes
			segments += p.Segments
		}
		dst = append(dst, `],"totals":`...)
		dst = appendCounts(dst, total)
		dst = httpapi.AppendInt(dst, `,"retainedBytes":`, bytes)
		dst = httpapi.AppendInt(dst, `,"segments":`, segments)
		return append(dst, '}')
	})
	return nil
}

// appendQueueHead opens the object of a queue with the keys that every listing of it has.
func appendQueueHead(dst []byte, q *store.Queue) []byte {
	dst = append(dst, `{"id":`...)
	dst = wire.AppendUUID(dst, q.UID)
	dst = append(dst, `,"name":`...)
	dst = wire.AppendString(dst, q.Name)
	dst = append(dst, `,"namespace":`...)
	dst = wire.AppendString(dst, q.Options.Namespace)
	dst = append(dst, `,"task":`...)
	dst = wire.AppendString(dst, q.Options.Task)
	dst = append(dst, `,"createdAt":`...)
	return httpapi.AppendTime(dst, q.Created)
}

func appendCounts(dst []byte, c store.Counts) []byte {
	dst = httpapi.AppendInt(dst, `{"total":`, c.Total)
	dst = httpapi.AppendInt(dst, `,"pending":`, c.Pending)
	dst = httpapi.AppendInt(dst, `,"processing":`, c.Processing)
	dst = httpapi.AppendInt(dst, `,"completed":`, c.Completed())
	dst = append(dst, `,"failed":null`...)
	dst = httpapi.AppendInt(dst, `,"deadLetter":`, c.DeadLetter)
	return append(dst, '}')
}

// checkEncryptionKey refuses to switch encryption on without a key, since the queue would then refuse every push. A queue
// that is encrypted already may be configured again, and a read-only key shows that a key is being rolled out.
func (api *API) checkEncryptionKey(ctx context.Context, tenant uuid.UUID, req *wire.ConfigureRequest) error {
	var none wire.QueueOptions
	if len(api.Keys.IDs()) > 0 || !req.Apply(none, none, wire.ConfigureReplace).EncryptionEnabled {
		return nil
	}
	q, err := api.DB.LookupQueue(ctx, tenant, req.Queue)
	if err != nil || q != nil && q.Options.EncryptionEnabled {
		return err
	}
	return wire.Errorf(wire.InvalidRequest, "encryptionEnabled needs an encryption key and the broker has none: set broker.encryption_key (QUEEN_ENCRYPTION_KEY)")
}
