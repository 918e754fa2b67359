// Package transfer is the broker's part in moves, exports and imports: the route that the mover calls, and the gate that
// refuses the requests of a tenant that is paused or has left. docs/design/moves.md explains both.
package transfer

import (
	"context"
	"net/http"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/spooling"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/wire"
)

const (
	// stepTimeout exceeds the longest pause that a move may ask for.
	stepTimeout = 3 * time.Minute
	// quiesceTimeout is how long a pause waits for requests in flight and for the spool.
	quiesceTimeout = 2 * time.Second
)

// Store is the part of the message store that this package uses.
type Store interface {
	Fences(ctx context.Context) (all map[uuid.UUID]movewire.Fence, version int64, err error)
	Transfer(ctx context.Context, tenant uuid.UUID, in *movewire.Message) (*movewire.Message, error)
	Strand(ctx context.Context, tenant uuid.UUID, records [][]byte) error
}

// API serves the transfer route.
type API struct {
	DB           Store // nil disables the route
	Gate         *Gate
	Keys         *seal.Ring
	MaxBodyBytes int
	Rescue       bool
	Spooled      func(tenant uuid.UUID) int                     // messages in this broker's spool
	PushRecords  func(tenant uuid.UUID, records [][]byte) error // stores spool records of another broker
}

// Routes returns the handler of the transfer route.
func (api *API) Routes() httpapi.Routes { return httpapi.Routes{wire.OpTransfer: api.serve} }

func (api *API) serve(x *httpapi.Exchange) error {
	if api.DB == nil {
		return wire.Errorf(wire.Forbidden, "only brokers behind gateways take part in moves, exports and imports")
	}
	in, err := movewire.Decode(x.Body)
	if err != nil {
		return wire.Errorf(wire.InvalidRequest, "%v", err)
	}
	ctx, cancel := context.WithTimeout(x.TenantContext(), stepTimeout)
	defer cancel()
	out, err := api.run(ctx, x.Caller.Tenant, in)
	if err != nil {
		return err
	}
	line, data, err := out.Encode()
	if err != nil {
		return err
	}
	x.Reply(http.StatusOK, func(dst []byte) []byte { return append(append(dst, line...), data...) })
	if len(data) > 0 {
		x.Ctx.SetContentType("application/octet-stream")
	}
	return nil
}

func (api *API) run(ctx context.Context, tenant uuid.UUID, in *movewire.Message) (*movewire.Message, error) {
	switch in.Step {
	case movewire.Quiesce:
		return new(movewire.Message), api.quiesce(ctx, tenant)
	case movewire.Reencrypt:
		return api.reencrypt(tenant, in)
	case movewire.StoreStranded:
		return new(movewire.Message), api.PushRecords(tenant, in.Records)
	}
	out, err := api.DB.Transfer(ctx, tenant, in)
	if err != nil {
		return nil, err
	}
	spooling.DecryptStranded(api.Keys, out.Records)
	if b := out.Broker; b != nil {
		b.MaxBodyBytes, b.Spooled, b.Encrypts = api.MaxBodyBytes, api.Spooled(tenant), api.Keys.Seals()
		b.Rescue = api.Rescue
		for _, id := range api.Keys.IDs() {
			b.Keys = append(b.Keys, id.String())
		}
		if id, ok := api.Keys.Active(); ok {
			b.ActiveKey = id.String()
		}
	}
	return out, nil
}

// quiesce closes the gate for a paused tenant, and waits until the broker has nothing left to write for it.
func (api *API) quiesce(ctx context.Context, tenant uuid.UUID) error {
	if err := api.Gate.load(ctx); err != nil {
		return err
	}
	if !api.Gate.Closed(tenant) {
		return wire.Errorf(wire.PreconditionFailed, "the cluster is not paused in this broker's database")
	}
	running := api.Gate.running(tenant)
	for deadline := time.Now().Add(quiesceTimeout); ; time.Sleep(time.Millisecond) {
		requests, spooled := running.Load(), api.Spooled(tenant) // in this order, because a request can add to the spool
		if requests == 0 && spooled == 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return wire.Errorf(wire.BrokerOverloaded, "the broker still has %d requests and %d spooled messages of the cluster", requests, spooled)
		}
	}
}
