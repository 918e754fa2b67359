package streams

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

var rejections = map[store.CycleOutcome]*wire.Error{
	store.CycleUnknown:   {Code: wire.NotFound, Detail: "query or partition not found"},
	store.CycleLeaseLost: {Code: wire.InvalidLease, Detail: store.AckStaleLease},
	store.CycleRepeated:  {Code: wire.AlreadyCommitted, Detail: "this cycle is already committed under this lease"},
}

// cycle responds with 200 whether the cycle is committed or rejected; success says which.
func (a *API) cycle(x *httpapi.Exchange) error {
	req, err := x.Parser.ScanCycle(x.Body)
	if err != nil {
		return err
	}
	result := wire.CycleResult{QueryID: req.QueryID, PartitionID: req.PartitionID, Pushes: []wire.SinkResult{}}
	reject := func(why *wire.Error) error {
		x.Ctx.Response.Header.Set(wire.HeaderStored, "0")
		result.Error, result.Code = why.Detail, why.Code
		return x.JSON(result)
	}
	for i, op := range req.State {
		if op.Type != wire.StateUpsert && op.Type != wire.StateDelete {
			return reject(wire.Errorf(wire.InvalidRequest, "unknown type of state operation %d: use upsert or delete", i))
		}
	}
	c, err := a.prepare(x, &req)
	if errors.Is(err, store.ErrUnknownStream) {
		return reject(rejections[store.CycleUnknown])
	} else if err != nil {
		return err
	}
	v, sinks, err := a.Commit(x, c, req.Pushes)
	switch {
	case err != nil:
		return err
	case rejections[v.Outcome] != nil:
		return reject(rejections[v.Outcome])
	case v.Outcome != store.CycleCommitted:
		return &wire.Error{Code: wire.QueueChanging}
	}
	result.Success, result.Queue, result.StateApplied, result.Pushes = true, &c.Source.Queue, len(req.State), sinks
	if c.Ack != nil {
		result.Ack = &wire.CycleAckResult{Success: true, Count: v.Acked, LeaseReleased: c.ReleaseLease}
	}
	return x.JSON(result)
}

// prepare builds a cycle without its sinks. It checks ownership first, so an unknown query creates no sink queue.
func (a *API) prepare(x *httpapi.Exchange, req *wire.Cycle) (c *store.Cycle, err error) {
	c = &store.Cycle{Query: req.QueryID, Group: req.Group, Ack: req.Ack, ReleaseLease: req.ReleaseLease || req.Ack != nil && !req.Ack.Completed}
	if c.Source, err = a.source(x, req.QueryID, req.PartitionID); err != nil {
		return nil, err
	}
	if !c.ReleaseLease {
		sum := sha256.Sum256(x.Body)
		c.Digest = int64(binary.BigEndian.Uint64(sum[:]))
	}
	c.State, err = a.changes(req, &c.Source)
	return c, err
}
