package browse

import (
	"strconv"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/dlq"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// getMessage returns one message: the first one in the log that has the transaction id, or else its newest dead
// letter.
func (api *API) getMessage(x *httpapi.Exchange) error {
	at, err := dlq.ParseAddress(x)
	if err != nil {
		return err
	}
	if err := x.ReserveResponse(dlq.MaxPageBytes); err != nil {
		return err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	lane, err := api.DB.Lane(ctx, x.Caller.Tenant, at.Partition)
	if err != nil {
		return err
	}
	if lane == nil {
		return wire.Errorf(wire.NotFound, "Message not found")
	}
	m, err := api.DB.Message(ctx, lane, at.TransactionID)
	if err != nil {
		return err
	}
	l, err := api.DB.LetterAt(ctx, x.Caller.Tenant, at.Partition, at.TransactionID, "")
	if err != nil {
		return err
	}
	read := progressOf(lane)
	row := messageRow{lane: lane, transactionID: at.TransactionID}
	switch {
	case m != nil:
		if l != nil && l.Offset != m.Offset {
			l = nil // of another message with the id
		}
		row.state = read.statusAt(m.Offset, l != nil)
		row.id, row.offset, row.base, row.created = m.Frame.MessageID(m.CreatedAt, m.Offset, lane.ID), m.Offset, m.Base, m.CreatedAt
		row.frame, row.view = m.Frame, api.Payloads.View(lane, &m.Frame, x.Caller.WithholdPayloads)
	case l != nil:
		row = api.deadRow(lane, l, x.Caller.WithholdPayloads)
		row.state = read.statusAt(l.Offset, true)
	default:
		return wire.Errorf(wire.NotFound, "Message not found")
	}
	if l != nil {
		row.retries = l.RetryCount
	}
	x.Reply(fasthttp.StatusOK, func(dst []byte) []byte {
		dst = row.append(dst)
		dst = append(dst, `,"errorMessage":`...)
		if l == nil {
			dst = append(dst, "null"...)
		} else {
			dst = wire.AppendString(dst, l.Error)
		}
		dst = append(dst, `,"consumerGroups":[`...)
		for i := range lane.Cursors {
			c := &lane.Cursors[i]
			if i > 0 {
				dst = append(dst, ',')
			}
			dst = append(dst, `{"name":`...)
			dst = wire.AppendString(dst, c.Group)
			dst = append(dst, `,"group":`...)
			dst = wire.AppendString(dst, c.Group)
			dst = append(dst, `,"consumed":`...)
			dst = strconv.AppendBool(dst, c.Committed >= row.offset)
			dst = append(dst, `,"leaseExpiresAt":`...)
			if isLeased(c, row.offset) {
				dst = httpapi.AppendTime(dst, c.Expires)
			} else {
				dst = append(dst, "null"...)
			}
			dst = append(dst, '}')
		}
		var mode browseMode
		mode.learn([]*store.BrowseLane{lane})
		dst = append(dst, `],"mode":`...)
		dst = mode.append(dst)
		o := &lane.Queue.Options
		dst = httpapi.AppendInt(dst, `,"queueConfig":{"leaseTime":`, int64(o.LeaseTime))
		dst = httpapi.AppendInt(dst, `,"retryLimit":`, int64(o.RetryLimit))
		dst = httpapi.AppendInt(dst, `,"retryDelay":`, int64(o.RetryDelay))
		dst = httpapi.AppendInt(dst, `,"ttl":`, int64(o.TTL))
		dst = httpapi.AppendInt(dst, `,"priority":`, int64(o.Priority))
		return append(dst, `}}`...)
	})
	return nil
}

// deadRow presents a dead letter as a message, without reading its segment, which may be gone.
func (api *API) deadRow(lane *store.BrowseLane, l *store.Letter, withhold bool) messageRow {
	return messageRow{
		lane: lane, state: deliveryStatus{status: statusDead}, id: l.MessageID, transactionID: l.TransactionID, offset: l.Offset,
		base: l.Offset, created: l.CreatedAt, view: api.Payloads.ViewDeadLetter(lane.Queue.Tenant, l, withhold), retries: l.RetryCount,
	}
}

// listDeadMessages lists the dead letters that failed within the time range, whenever they were pushed.
func (api *API) listDeadMessages(x *httpapi.Exchange, f *store.BrowseFilter, cursor string, limit, skip int) error {
	after, err := dlq.ParseCursor(cursor)
	if err != nil {
		return err
	}
	if err := x.ReserveResponse(2 * dlq.MaxPageBytes); err != nil {
		return err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	page, more, err := api.DB.Letters(ctx, x.Caller.Tenant, store.LetterFilter{
		Queue: f.Queue, Partition: f.Partition, From: f.From, Before: f.Before,
	}, after, limit, skip, dlq.MaxPageBytes)
	if err != nil {
		return err
	}
	lanes := map[uuid.UUID]*store.BrowseLane{}
	var mode browseMode
	var rows []messageRow
	for i := range page {
		l := &page[i]
		lane := lanes[l.PartitionUID]
		if lane == nil {
			if lane, err = api.DB.Lane(ctx, x.Caller.Tenant, l.PartitionUID); err != nil {
				return err
			}
			if lane == nil {
				continue // deleted meanwhile, and the dead letter with it
			}
			lanes[l.PartitionUID] = lane
			mode.learn([]*store.BrowseLane{lane})
		}
		o := &lane.Queue.Options
		if f.Namespace != "" && f.Namespace != o.Namespace || f.Task != "" && f.Task != o.Task {
			continue
		}
		row := api.deadRow(lane, l, x.Caller.WithholdPayloads)
		read := progressOf(lane)
		row.state = read.statusAt(l.Offset, true)
		rows = append(rows, row)
	}
	x.ReplySized(2*dlq.LettersSize(page), func(dst []byte) []byte {
		dst = append(dst, `{"messages":[`...)
		for i := range rows {
			if i > 0 {
				dst = append(dst, ',')
			}
			dst = append(rows[i].append(dst), '}')
		}
		dst = append(dst, `],"mode":`...)
		dst = mode.append(dst)
		dst = httpapi.AppendInt(dst, `,"total":`, int64(len(rows)))
		dst = append(dst, `,"partial":false,"nextCursor":`...)
		if !more {
			return append(dst, `null}`...)
		}
		last := &page[len(page)-1]
		return append(wire.AppendString(dst, dlq.FormatCursor(store.LetterKey{FailedAt: last.FailedAt, ID: last.ID})), '}')
	})
	return nil
}
