package stats

import (
	"encoding/json"
	"errors"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/wire"
)

// addTrace records an event for a message: 201, or 404 if the tenant has no such partition.
func (api *API) addTrace(x *httpapi.Exchange) error {
	req, err := x.Parser.ScanTrace(x.Body)
	if err != nil {
		return err
	}
	partition, err := uuid.Parse(req.PartitionID)
	if err != nil || len(req.PartitionID) != 36 {
		return wire.Errorf(wire.InvalidRequest, "bad body: partitionId is not a UUID")
	}
	t := store.Trace{
		ID: httpkit.NewUUID(), Partition: partition, TransactionID: req.TransactionID, Hash: segment.HashID(req.TransactionID),
		Group: req.Group, Event: req.EventType, Worker: api.BrokerID.String(), Data: req.Data, Names: req.Names,
	}
	t.Data, err = x.StoredData(t.Data)
	if errors.Is(err, seal.ErrNoKey) {
		return store.KeyError(err)
	} else if err != nil {
		return err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	if err := api.DB.AddTrace(ctx, x.Caller.Tenant, &t); err != nil {
		return err
	}
	x.Reply(fasthttp.StatusCreated, func(dst []byte) []byte {
		dst = append(dst, `{"success":true,"traceId":`...)
		return append(wire.AppendUUID(dst, t.ID), '}')
	})
	return nil
}

// traceRow is one event as it is read: these responses are snake_case, unlike all others.
type traceRow struct {
	ID        uuid.UUID       `json:"id"`
	EventType string          `json:"event_type"`
	Data      json.RawMessage `json:"data"`
	Group     string          `json:"consumer_group"`
	Worker    string          `json:"worker_id"`
	CreatedAt httpapi.Millis  `json:"created_at"`
	Names     []string        `json:"trace_names"`
	Withheld  bool            `json:"data_withheld,omitempty"` // the caller may not see the data
}

// namedTraceRow is an event found by its name.
type namedTraceRow struct {
	traceRow
	TransactionID string    `json:"transaction_id"`
	PartitionID   uuid.UUID `json:"partition_id"`
	Queue         string    `json:"queue_name"`
	Partition     string    `json:"partition_name"`
	Payload       *struct{} `json:"message_payload"` // always null: the message may be gone
}

// rowOf converts an event. Its data may quote the message, so it is withheld whenever payloads are.
func rowOf(x *httpapi.Exchange, t *store.Trace) (row traceRow, err error) {
	row = traceRow{ID: t.ID, EventType: t.Event, Group: t.Group, Worker: t.Worker, CreatedAt: httpapi.Millis(t.Created), Names: t.Names}
	if x.Caller.WithholdPayloads {
		row.Withheld = true
		return row, nil
	}
	if row.Data, err = x.OpenData(t.Data); err != nil {
		return row, store.KeyError(err)
	}
	return row, nil
}

// tracesOfMessage returns the events of a message, oldest first; an unknown message has none.
func (api *API) tracesOfMessage(x *httpapi.Exchange) error {
	rows := []traceRow{}
	if partition, err := uuid.Parse(x.Params[0]); err == nil {
		if err := x.ReserveResponse(maxTracePage * wire.MaxTraceDataBytes); err != nil {
			return err
		}
		ctx, cancel := x.DBContext()
		defer cancel()
		found, err := api.DB.TracesOfMessage(ctx, x.Caller.Tenant, partition, segment.HashID(x.Params[1]))
		if err != nil {
			return err
		}
		for i := range found {
			row, err := rowOf(x, &found[i])
			if err != nil {
				return err
			}
			rows = append(rows, row)
		}
	}
	return x.JSON(struct {
		Traces []traceRow `json:"traces"`
	}{rows})
}

const maxTracePage = 1000

// tracesByName returns a page of the events of a name, newest first.
func (api *API) tracesByName(x *httpapi.Exchange) error {
	args := x.Args("limit", "offset")
	page := args.Page(100, maxTracePage)
	if err := args.Err(); err != nil {
		return err
	}
	if err := x.ReserveResponse(int64(page.Limit) * wire.MaxTraceDataBytes); err != nil {
		return err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	found, total, err := api.DB.TracesByName(ctx, x.Caller.Tenant, x.Params[0], page)
	if err != nil {
		return err
	}
	rows := make([]namedTraceRow, len(found))
	for i := range found {
		t := &found[i]
		row, err := rowOf(x, t)
		if err != nil {
			return err
		}
		rows[i] = namedTraceRow{row, t.TransactionID, t.Partition, t.Queue, t.PartitionName, nil}
	}
	return x.JSON(struct {
		Traces     []namedTraceRow    `json:"traces"`
		Total      int64              `json:"total"`
		Pagination httpapi.Pagination `json:"pagination"`
	}{rows, total, httpapi.Pagination(page)})
}

// traceNames returns a page of the tenant's trace names, those seen last first.
func (api *API) traceNames(x *httpapi.Exchange) error {
	args := x.Args("limit", "offset")
	page := args.Page(50, maxTracePage)
	if err := args.Err(); err != nil {
		return err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	found, total, err := api.DB.TraceNames(ctx, x.Caller.Tenant, page)
	if err != nil {
		return err
	}
	type row struct {
		Name     string         `json:"trace_name"`
		Traces   int64          `json:"trace_count"`
		Messages int64          `json:"message_count"`
		LastSeen httpapi.Millis `json:"last_seen"`
	}
	rows := make([]row, len(found))
	for i, n := range found {
		rows[i] = row{n.Name, n.Traces, n.Messages, httpapi.Millis(n.LastSeen)}
	}
	return x.JSON(struct {
		Names      []row              `json:"trace_names"`
		Total      int64              `json:"total"`
		Pagination httpapi.Pagination `json:"pagination"`
	}{rows, total, httpapi.Pagination(page)})
}
