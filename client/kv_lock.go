package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/queengate/queengate/wire"
)

var (
	// ErrLockHeld means that others hold all permits of a lock.
	ErrLockHeld = errors.New("the lock is held")
	// ErrLockLost means that a permit has expired or was released.
	ErrLockLost = errors.New("the lock is no longer held")
)

// LockOptions configures [Client.AcquireLock].
type LockOptions struct {
	TTL     time.Duration // required; rounded up to seconds
	Owner   string        // callers with the same owner share one permit; default: random
	Permits int           // how many owners may hold the lock at once; default 1
}

// Permit is one holder's share of a lock.
type Permit struct {
	Name      string    `json:"name"`
	Slot      int       `json:"slot"`
	Owner     string    `json:"owner"`
	Token     int64     `json:"token"` // fencing token: above that of every earlier holder of the slot
	ExpiresAt time.Time `json:"expiresAt,omitzero"`
}

// Guard returns an operation that undoes its batch or transaction unless the permit is still held with this token.
func (p Permit) Guard() KVOp {
	return KVOp{Op: wire.KVCheck, Namespace: wire.LockNamespace, Key: wire.PermitKey(p.Name, p.Slot), Expect: &p.Token, Required: true}
}

// AcquireLock takes a permit without waiting, or returns [ErrLockHeld].
func (c *Client) AcquireLock(ctx context.Context, name string, o LockOptions) (Permit, error) {
	r, err := c.lock(ctx, lockOp{Op: wire.LockAcquire, Permit: Permit{Name: name, Owner: cmp.Or(o.Owner, rand.Text())}, TTL: seconds(o.TTL), Limit: o.Permits})
	return r.Permit, err
}

// RenewLock returns the permit with a new token and TTL, or [ErrLockLost].
func (c *Client) RenewLock(ctx context.Context, p Permit, ttl time.Duration) (Permit, error) {
	r, err := c.lock(ctx, lockOp{Op: wire.LockRenew, Permit: p, TTL: seconds(ttl)})
	return r.Permit, err
}

// ReleaseLock gives a permit up, or returns [ErrLockLost]. It needs the newest token, so let a renewal end first.
func (c *Client) ReleaseLock(ctx context.Context, p Permit) error {
	_, err := c.lock(ctx, lockOp{Op: wire.LockRelease, Permit: p})
	return err
}

// LockHolders returns the permits of a lock that are held, by slot.
func (c *Client) LockHolders(ctx context.Context, name string) ([]Permit, error) {
	r, err := c.lock(ctx, lockOp{Op: wire.KVGet, Permit: Permit{Name: name}})
	for i := range r.Holders {
		r.Holders[i].Name = name
	}
	return r.Holders, err
}

type lockOp struct {
	Permit
	Op    wire.KVKind `json:"op"`
	TTL   int         `json:"ttlSeconds,omitempty"`
	Limit int         `json:"limit,omitempty"`
}

type lockResult struct {
	Permit
	Reason  wire.KVReason
	Holders []Permit
}

func (c *Client) lock(ctx context.Context, op lockOp) (lockResult, error) {
	var response struct{ Results []lockResult }
	// The server recognises a repeated acquire or renew by its owner.
	repeatable := op.Op == wire.KVGet || op.Op != wire.LockRelease && op.Owner != ""
	r, err := c.ask(ctx, &call{method: "POST", path: "/api/v1/locks", body: map[string][]lockOp{"operations": {op}}, repeatable: repeatable, leaseSlot: op.Op == wire.LockRenew}, &response)
	switch {
	case err != nil:
		return lockResult{}, err
	case len(response.Results) != 1:
		return lockResult{}, r.strange(errResultCount)
	case response.Results[0].Reason == wire.LockLost:
		return lockResult{}, ErrLockLost
	case response.Results[0].Reason != "":
		return lockResult{}, ErrLockHeld
	}
	return response.Results[0], nil
}
