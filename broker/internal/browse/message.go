package browse

import (
	"context"
	"strconv"

	"github.com/google/uuid"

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
	find := func(ctx context.Context, lane *store.BrowsePartition) (*store.StoredMessage, *store.Letter, error) {
		m, err := api.DB.Message(ctx, lane, at.TransactionID)
		if err != nil {
			return nil, nil, err
		}
		l, err := api.DB.LetterAt(ctx, x.Caller.Tenant, lane.UID, at.TransactionID, "")
		return m, l, err
	}
	return api.serveMessage(x, at.Partition, find)
}

// getMessageAt returns the message at an offset, for as long as the log or a dead letter has it.
func (api *API) getMessageAt(x *httpapi.Exchange) error {
	at, err := dlq.ParseAddress(x)
	if err != nil {
		return err
	}
	offset, err := strconv.ParseInt(x.Params[1], 10, 64)
	if err != nil || offset < 0 {
		return wire.Errorf(wire.InvalidRequest, "offset must be a whole number, 0 or more")
	}
	find := func(ctx context.Context, lane *store.BrowsePartition) (*store.StoredMessage, *store.Letter, error) {
		m, err := api.DB.MessageAt(ctx, lane, offset)
		if err != nil {
			return nil, nil, err
		}
		l, err := api.DB.LetterAtOffset(ctx, x.Caller.Tenant, lane.UID, offset)
		return m, l, err
	}
	return api.serveMessage(x, at.Partition, find)
}

// serveMessage responds with the message that find returns, or else with its dead letter.
func (api *API) serveMessage(x *httpapi.Exchange, partition uuid.UUID,
	find func(context.Context, *store.BrowsePartition) (*store.StoredMessage, *store.Letter, error),
) error {
	if err := x.ReserveResponse(dlq.MaxPageBytes); err != nil {
		return err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	lane, err := api.DB.BrowsePartition(ctx, x.Caller.Tenant, partition)
	if err != nil {
		return err
	}
	if lane == nil {
		return wire.Errorf(wire.NotFound, "Message not found")
	}
	m, l, err := find(ctx, lane)
	if err != nil {
		return err
	}
	row := messageRow{lane: lane}
	switch {
	case m != nil:
		if l != nil && l.Offset != m.Offset {
			l = nil // of another message with the id
		}
		row.transactionID = m.Frame.TransactionID
		row.id, row.offset, row.base, row.created = m.Frame.MessageID(m.CreatedAt, m.Offset, lane.ID), m.Offset, m.Base, m.CreatedAt
		row.frame, row.view = m.Frame, api.Payloads.View(lane, &m.Frame, x.Caller.WithholdPayloads)
	case l != nil:
		row = api.deadRow(lane, l, x.Caller.WithholdPayloads)
	default:
		return wire.Errorf(wire.NotFound, "Message not found")
	}
	if l != nil {
		row.retries = l.RetryCount
	}
	ranges, err := api.rangesAt(ctx, []messageRow{row})
	if err != nil {
		return err
	}
	row.state, row.job = describe(lane, ranges[0])
	if err := api.newStateReader(x.Caller.Tenant, "").follow(ctx, []messageRow{row}, maxReplayChain); err != nil {
		return err
	}
	row.job.LastError = x.OptionalErrorText(row.job.LastError)
	groups, err := api.groupsAt(ctx, x, lane, ranges[0], row.offset)
	if err != nil {
		return err
	}
	o := &lane.Queue.Options
	var mode browseMode
	mode.learn([]*store.BrowsePartition{lane})
	config := queueConfig{o.LeaseTime, o.RetryLimit, o.RetryDelay, o.TTL, o.Priority}
	resp := messageDetail{messageJSON: row.asMessage(), Groups: groups, Mode: mode.summary(), QueueConfig: config}
	if l != nil {
		resp.Error = new(x.ErrorText(l.Error))
	}
	return x.JSONVerbatim(resp)
}

type messageDetail struct {
	messageJSON
	Error       *string     `json:"errorMessage"`
	Groups      []groupJob  `json:"consumerGroups"`
	Mode        modeJSON    `json:"mode"`
	QueueConfig queueConfig `json:"queueConfig"`
}

type queueConfig struct {
	LeaseTime  int `json:"leaseTime"`
	RetryLimit int `json:"retryLimit"`
	RetryDelay int `json:"retryDelay"`
	TTL        int `json:"ttl"`
	Priority   int `json:"priority"`
}

// deadRow presents a dead letter as a message, without reading its segment, which may be gone.
func (api *API) deadRow(lane *store.BrowsePartition, l *store.Letter, withhold bool) messageRow {
	return messageRow{
		lane: lane, state: deliveryStatus{status: statusDead}, job: deadState(l), id: l.MessageID, transactionID: l.TransactionID, offset: l.Offset,
		base: l.Offset, created: l.CreatedAt, view: api.Payloads.ViewDeadLetter(lane.Queue.Tenant, l, withhold), retries: l.RetryCount,
	}
}

// deadLetters reserves memory for a page of dead letters, and returns it with the cursor of the next one, or "".
func (api *API) deadLetters(x *httpapi.Exchange, f store.LetterFilter, cursor string, limit, skip int) (page []store.Letter, next string, err error) {
	after, err := dlq.ParseCursor(cursor)
	if err != nil {
		return nil, "", err
	}
	if err := x.ReserveResponse(2 * dlq.MaxPageBytes); err != nil {
		return nil, "", err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	page, more, err := api.DB.Letters(ctx, x.Caller.Tenant, f, after, limit, skip, dlq.MaxPageBytes)
	if err != nil || !more {
		return page, "", err
	}
	last := &page[len(page)-1]
	return page, dlq.FormatCursor(store.LetterKey{FailedAt: last.FailedAt, ID: last.ID}), nil
}

// listDeadMessages lists the dead letters that failed within the time range, whenever they were pushed.
func (api *API) listDeadMessages(x *httpapi.Exchange, f *store.BrowseFilter, cursor string, limit, skip, preview int) error {
	page, next, err := api.deadLetters(x, store.LetterFilter{Queue: f.Queue, Partition: f.Partition, From: f.From, Before: f.Before}, cursor, limit, skip)
	if err != nil {
		return err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	list, reader := messageList{next: next}, api.newStateReader(x.Caller.Tenant, f.Queue)
	for i := range page {
		l := &page[i]
		lane, err := reader.lane(ctx, l.PartitionUID)
		if err != nil {
			return err
		}
		if lane == nil {
			continue // deleted meanwhile, and the dead letter with it
		}
		list.mode.learn([]*store.BrowsePartition{lane})
		o := &lane.Queue.Options
		if f.Namespace != "" && f.Namespace != o.Namespace || f.Task != "" && f.Task != o.Task {
			continue
		}
		list.rows = append(list.rows, api.deadRow(lane, l, x.Caller.WithholdPayloads))
	}
	ranges, err := api.rangesAt(ctx, list.rows)
	if err != nil {
		return err
	}
	for i := range list.rows {
		row := &list.rows[i]
		row.state = statusOf(row.lane, ranges[i])
		row.state.status = statusDead // even if it has just been replayed
	}
	return list.reply(x, preview)
}
