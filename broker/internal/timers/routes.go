package timers

import (
	"encoding/json"
	"slices"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/wire"
)

// maxPageBytes bounds the texts in one page of a list.
const maxPageBytes = 1 << 20

// Routes returns the handlers of the timer routes.
func (s *Service) Routes() httpapi.Routes {
	return httpapi.Routes{
		wire.OpTimers:      s.handler(s.post),
		wire.OpCancelTimer: s.handler(s.cancel),
		wire.OpGetTimer:    s.handler(s.get),
		wire.OpListTimers:  s.handler(s.list),
	}
}

// handler sends the result of serve as JSON, and gives errors the codes that SDKs expect of these routes.
func (s *Service) handler(serve func(*httpapi.Exchange) (any, error)) httpapi.Handler {
	return func(x *httpapi.Exchange) error {
		if s.deps.DB == nil {
			return errNoStore
		}
		result, err := serve(x)
		if err == nil {
			return x.JSON(result)
		}
		e := *wire.AsError(err)
		switch e.Code {
		case wire.DatabaseUnavailable:
			e.Code = wire.TimersUnavailable
		case wire.InvalidRequest:
			e.Code = wire.TimersBadRequest
		}
		return &e
	}
}

func (s *Service) post(x *httpapi.Exchange) (any, error) {
	ops, err := x.Parser.ScanTimers(x.Body)
	if err != nil {
		return nil, err
	}
	results, err := s.apply(x, ops)
	if err != nil && slices.ContainsFunc(ops, func(op wire.TimerOp) bool { return op.Cancel != ops[0].Cancel }) {
		x.Ctx.Response.Header.Set(wire.HeaderTimersHint, "send the cancels in a request of their own")
	}
	return map[string]any{"results": results}, err
}

func (s *Service) cancel(x *httpapi.Exchange) (any, error) {
	args := x.Args("txn")
	op := wire.TimerOp{Cancel: true, Key: x.Params[1], PushItem: wire.PushItem{Queue: x.Params[0], TransactionID: []byte(args.Text("txn"))}}
	if err := args.Err(); err != nil {
		return nil, err
	}
	results, err := s.apply(x, []wire.TimerOp{op})
	if err != nil {
		return nil, err
	}
	return results[0], nil
}

func (s *Service) get(x *httpapi.Exchange) (any, error) {
	if err := x.ReserveResponse(2 * wire.MaxTimerPayloadBytes); err != nil {
		return nil, err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	queue, key := x.Params[0], x.Params[1]
	t, partition, err := s.deps.DB.Timer(ctx, x.Caller.Tenant, queue, key)
	switch {
	case err != nil:
		return nil, err
	case !t.Found:
		return map[string]any{"found": false, "queue": queue, "timerKey": key}, nil
	case x.Caller.WithholdPayloads:
		t.Payload, t.PayloadWithheld = nil, true
	case seal.Is(t.Payload):
		place := seal.Place{Tenant: x.Caller.Tenant, Queue: queue, Partition: partition}
		if t.Payload, err = s.deps.Payloads.Decrypt(&place, t.TransactionID, t.Payload); err != nil {
			return nil, err
		}
	}
	var headers []byte
	if t.Payload, headers = wire.SplitContent(t.Payload); headers != nil {
		err = json.Unmarshal(headers, &t.Headers)
	}
	return t, err
}

func (s *Service) list(x *httpapi.Exchange) (any, error) {
	q, err := wire.ParseTimerQuery(x.Ctx.URI().QueryString())
	if err == nil && !q.Count {
		err = x.ReserveResponse(maxPageBytes)
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	if q.Count {
		n, err := s.deps.DB.CountTimers(ctx, x.Caller.Tenant, x.Params[0], q.Prefix)
		return map[string]int64{"count": n}, err
	}
	return s.deps.DB.ListTimers(ctx, x.Caller.Tenant, x.Params[0], q, maxPageBytes)
}
