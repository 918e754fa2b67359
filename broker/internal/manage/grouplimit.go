package manage

import (
	"context"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/wire"
)

// LimitedSeeker is Store.Seek with a limit on the number of consumer groups.
type LimitedSeeker interface {
	SeekWithin(ctx context.Context, tenant uuid.UUID, group, queue, partition string, to wire.Seek, maxGroups *int64) (moved int64, err error)
}

// seekWithinPlan seeks under the caller's limit on consumer groups, since a seek creates a group that does not exist.
func (api *API) seekWithinPlan(ctx context.Context, x *httpapi.Exchange, to wire.Seek) (moved int64, err error) {
	group, queue, partition := x.Params[0], x.Params[1], x.Params[2]
	if db, limit := api.Features.Seeker, x.Caller.Caps.Grants.Groups; db != nil && limit != nil {
		return db.SeekWithin(ctx, x.Caller.Tenant, group, queue, partition, to, limit)
	}
	return api.DB.Seek(ctx, x.Caller.Tenant, group, queue, partition, to)
}
