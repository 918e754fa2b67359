package proxy

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/wire"
)

// An unknown API key may have been created a moment ago, so the gateway refreshes its snapshot before refusing it.
const (
	newKeyTime = 250 * time.Millisecond // the longest wait for that
	maxNewKeys = 256                    // requests that may wait at once; further ones are refused immediately
)

// authenticator turns credentials into principals. Safe for concurrent use.
type authenticator struct {
	book     Book
	verifier *auth.Verifier
	hosts    *hostTable
	failures *edge.AuthFailures
	newKeys  atomic.Int64 // requests that wait for a newer snapshot
	usedKeys sync.Map     // set of the ids of API keys used since FlushUsedKeys
}

// authenticate sets ex.principal, and returns the snapshot against which the credential was checked.
func (a *authenticator) authenticate(ex *exchange) (*plans.Snapshot, *wire.Error) {
	snap := a.book.Snapshot()
	e := a.verify(ex, snap, false)
	if e != nil && e.Code == wire.Unauthorized && len(ex.headers.Authorization) > 0 {
		if throttled := a.failures.Record(ex.client.Addr, ex.start); throttled != nil {
			ex.throttled = true
			if bytes.ContainsRune(ex.headers.Authorization, '.') {
				return snap, e // a token keeps its 401, which is what makes a client renew it
			}
			return snap, throttled
		}
	}
	if !auth.KeyUnknown(e) || !a.catchUp(ex.start) {
		return snap, e
	}
	snap = a.book.Snapshot()
	return snap, a.verify(ex, snap, false)
}

// catchUp waits for a snapshot that is no older than at, and reports whether there is one.
func (a *authenticator) catchUp(at time.Time) bool {
	defer a.newKeys.Add(-1)
	if a.newKeys.Add(1) > maxNewKeys {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), newKeyTime)
	defer cancel()
	return a.book.CatchUp(ctx, at)
}

// verify checks the credential against one snapshot; with noWait it never blocks. An external issuer's token is valid
// only for its own tenant's clusters. Another tenant's cluster and an unknown one get the same refusal.
func (a *authenticator) verify(ex *exchange, snap *plans.Snapshot, noWait bool) *wire.Error {
	ex.target = a.hosts.locate(ex, snap)
	r := auth.Request{Authorization: ex.headers.Authorization, Remote: ex.client.Addr, Now: ex.start, Prompt: noWait}
	if at := ex.target.cluster; at != nil {
		r.Tenant = at.TenantID
	}
	p, err := a.verifier.Verify(snap, r)
	if err != nil {
		return wire.AsError(err)
	}
	ex.principal, ex.subject = p, p.Subject()
	if p.Key != nil {
		if _, noted := a.usedKeys.Load(p.Key.ID); !noted { // Load neither locks nor allocates
			a.usedKeys.Store(p.Key.ID, nil)
		}
	}
	return nil
}

// Verifier returns the verifier that checks the gateway's credentials.
func (g *Gateway) Verifier() *auth.Verifier { return g.verifier }

// FlushUsedKeys passes save the API keys, if any, that have authenticated a request since the last successful flush.
func (g *Gateway) FlushUsedKeys(save func([]uuid.UUID) error) error {
	var ids []uuid.UUID
	for id := range g.authenticator.usedKeys.Range {
		ids = append(ids, id.(uuid.UUID))
	}
	if ids == nil {
		return nil
	}
	if err := save(ids); err != nil {
		return err
	}
	for _, id := range ids {
		g.authenticator.usedKeys.Delete(id)
	}
	return nil
}
