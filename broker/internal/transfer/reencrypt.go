package transfer

import (
	"math"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/wire"
)

// reencrypt binds the payloads of another tenant to its copy; no plaintext leaves the broker. A payload that cannot be
// decrypted is returned as it is, so that one corrupt message does not prevent a rescue.
func (api *API) reencrypt(tenant uuid.UUID, in *movewire.Message) (*movewire.Message, error) {
	out := &movewire.Message{Records: make([][]byte, len(in.Envelopes))}
	for i, e := range in.Envelopes {
		if len(e.Queue) > math.MaxUint16 {
			return nil, wire.Errorf(wire.Conflict, "the name of a queue is too long")
		}
		at := seal.Place{Tenant: in.Original, Queue: e.Queue, Partition: e.Partition}
		payload, err := api.Keys.Open(nil, &at, string(e.ID), e.Data)
		if err != nil {
			out.Records[i] = e.Data
			out.Number++
			continue
		}
		if at.Tenant = tenant; e.NewID != nil {
			e.ID = e.NewID
		}
		if out.Records[i], err = api.Keys.Seal(nil, &at, string(e.ID), payload); err != nil {
			return nil, wire.Errorf(wire.Conflict, "%v", err)
		}
	}
	return out, nil
}
