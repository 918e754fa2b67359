package streams

import (
	"slices"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

const (
	firstReadBytes = 128 << 10 // reserved before the size of a read is known
	maxReadBytes   = 64 << 20
)

func (a *API) state(x *httpapi.Exchange) error {
	r, err := x.Parser.ScanStateRequest(x.Body)
	if err != nil {
		return err
	}
	source, err := a.source(x, r.QueryID, r.PartitionID)
	if err != nil {
		return err
	}
	rows, size, err := a.readWithinBudget(x, &r)
	if err != nil {
		return err
	}
	place := seal.Place{Tenant: source.Tenant, Queue: source.Queue, Partition: source.ID}
	for i, row := range rows {
		if seal.Is(row.Value) {
			if rows[i].Value, err = a.Payloads.Decrypt(&place, sealID(r.QueryID, row.Key), row.Value); err != nil {
				return err
			}
		}
	}
	page := wire.StatePage{Rows: rows}
	if r.Limit > 0 && len(rows) == r.Limit {
		page.Next = &rows[len(rows)-1].Key
	}
	x.ReplySized(int(size), page.AppendJSON)
	return nil
}

// readWithinBudget returns all selected rows or an error: a runner would take a shortened list for the whole state.
func (a *API) readWithinBudget(x *httpapi.Exchange, r *wire.StateRequest) ([]wire.StateRow, int64, error) {
	for budget := int64(firstReadBytes); ; {
		if err := x.ReserveResponse(budget); err != nil {
			return nil, 0, err
		}
		ctx, cancel := x.DBContext()
		rows, size, err := a.DB.StreamState(ctx, x.Caller.Tenant, r, budget)
		cancel()
		if err != nil || size <= budget {
			return rows, size, err
		}
		if size > maxReadBytes {
			return nil, 0, wire.Errorf(wire.StateTooLarge, "the selected state is larger than %d bytes; narrow it with keys, key_prefix or limit", maxReadBytes)
		}
		x.ReleaseResponse()
		budget = min(size+size/4, maxReadBytes) // room for concurrent writes
	}
}

// changes keeps the last operation on each key, and encrypts values if the source queue is encrypted.
func (a *API) changes(c *wire.Cycle, source *store.Partition) ([]store.StateChange, error) {
	changes := make([]store.StateChange, 0, len(c.State))
	seen := make(map[string]bool, len(c.State))
	for _, op := range slices.Backward(c.State) {
		if seen[op.Key] {
			continue
		}
		seen[op.Key] = true
		change := store.StateChange{Key: op.Key}
		if op.Type == wire.StateUpsert {
			sealed, err := a.Payloads.Seal(source, []segment.Frame{{TransactionID: sealID(c.QueryID, op.Key), Payload: op.Value}})
			if err != nil {
				return nil, err
			}
			change.Value, change.Bytes, change.WindowEnd = sealed[0].Payload, len(op.Key)+len(op.Value), op.WindowEnd()
		}
		changes = append(changes, change)
	}
	return changes, nil
}

// sealID binds an encrypted value to its query and key. No message's transaction id begins with NUL.
func sealID(query uuid.UUID, key string) string { return "\x00" + string(query[:]) + key }
