package store

import (
	"context"
	"encoding/json"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// EphemeralOwner is a broker as the owner of a tenant's ephemeral queues.
type EphemeralOwner struct {
	Epoch    string // identifies one run of the broker
	Hostname string
	Addr     string // host:port for other brokers; "" if it has none
}

// EphemeralLease identifies one uninterrupted ownership of a tenant's ephemeral queues.
type EphemeralLease struct{ Tenant, Term uuid.UUID }

// Changes to declarations lock the lease, so a new owner loads them only after the previous owner's last change.
const withEphemeralLease = `WITH lease AS (SELECT tenant_id FROM queen.ephemeral_owners WHERE tenant_id = $1 AND term = $2 FOR SHARE)`

var (
	// A broker on the owner's host and port has replaced it and need not wait for its lease to end.
	claimEphemeral = statement(`WITH claimed AS (
    INSERT INTO queen.ephemeral_owners AS o (tenant_id, epoch, hostname, addr, expires_at)
    SELECT $1, $2, $3, $4, clock_timestamp() + $5::bigint * interval '1 millisecond'
     WHERE NOT EXISTS (SELECT FROM queen.closed_tenants WHERE tenant = $1)
    ON CONFLICT (tenant_id) DO UPDATE
       SET term = CASE WHEN o.epoch = $2 THEN o.term ELSE excluded.term END,
           epoch = $2, hostname = $3, addr = $4, expires_at = excluded.expires_at
     WHERE o.epoch = $2 OR o.expires_at < clock_timestamp() OR (o.hostname = $3 AND o.addr = $4 AND o.addr <> '')
    RETURNING term)
SELECT (SELECT term FROM claimed), EXISTS (SELECT FROM queen.closed_tenants WHERE tenant = $1)`)

	ephemeralOwner = statement(`SELECT epoch, hostname, addr FROM queen.ephemeral_owners WHERE tenant_id = $1`)

	// Tenants share this statement, so it skips a lease that a wipe is deleting. No other write conflicts with KEY SHARE.
	renewEphemeral = statement(`UPDATE queen.ephemeral_owners o SET expires_at = clock_timestamp() + $3::bigint * interval '1 millisecond'
FROM unnest($1::uuid[], $2::uuid[]) AS l (tenant, term) WHERE o.tenant_id = l.tenant AND o.term = l.term
  AND EXISTS (SELECT FROM queen.ephemeral_owners k WHERE k.tenant_id = l.tenant FOR KEY SHARE SKIP LOCKED)
RETURNING o.tenant_id`)

	ephemeralQueues = statement(`SELECT name, options FROM queen.ephemeral_queues WHERE tenant_id = $1`)

	declareEphemeral = statement(withEphemeralLease + `, declared AS (
    INSERT INTO queen.ephemeral_queues (tenant_id, name, options) SELECT tenant_id, $3, $4 FROM lease
    ON CONFLICT (tenant_id, name) DO UPDATE SET options = excluded.options)
SELECT EXISTS (SELECT FROM lease)`)

	deleteEphemeral = statement(withEphemeralLease + `, deleted AS (
    DELETE FROM queen.ephemeral_queues q USING lease WHERE q.tenant_id = lease.tenant_id AND q.name = $3)
SELECT EXISTS (SELECT FROM lease)`)
)

// ClaimEphemeral makes self the owner of the tenant's ephemeral queues for ttl, unless another broker's lease is
// running. It returns the owner, and the lease if that is self.
func (s *Store) ClaimEphemeral(ctx context.Context, tenant uuid.UUID, self EphemeralOwner, ttl time.Duration) (owner EphemeralOwner, lease EphemeralLease, err error) {
	const op = "claim ephemeral queues"
	var term *uuid.UUID
	var closed bool
	err = s.commit(ctx, op, claimEphemeral, []any{tenant, self.Epoch, self.Hostname, self.Addr, ttl.Milliseconds()}, []any{&term, &closed})
	switch {
	case err != nil:
		return owner, lease, err
	case closed:
		return owner, lease, errClosed
	case term != nil:
		return self, EphemeralLease{tenant, *term}, nil
	}
	err = s.query(ctx, op, ephemeralOwner, []any{tenant}, func(rows pgx.Rows) error {
		return rows.Scan(&owner.Epoch, &owner.Hostname, &owner.Addr)
	})
	return owner, lease, err
}

// RenewEphemeral sets the leases to end after ttl, so 0 releases them, and returns the tenants whose lease was still
// current. It obeys ctx throughout: callers treat an unknown outcome as no renewal.
func (s *Store) RenewEphemeral(ctx context.Context, leases []EphemeralLease, ttl time.Duration) (map[uuid.UUID]bool, error) {
	var tenants, terms []uuid.UUID
	for _, l := range leases {
		tenants, terms = append(tenants, l.Tenant), append(terms, l.Term)
	}
	renewed := map[uuid.UUID]bool{}
	err := s.query(ctx, "renew ephemeral leases", renewEphemeral, []any{tenants, terms, ttl.Milliseconds()}, func(rows pgx.Rows) error {
		var tenant uuid.UUID
		err := rows.Scan(&tenant)
		renewed[tenant] = true
		return err
	})
	return renewed, err
}

// EphemeralQueues returns the tenant's declared queues.
func (s *Store) EphemeralQueues(ctx context.Context, tenant uuid.UUID) (declared []wire.EphemeralConfig, err error) {
	err = s.query(ctx, "list ephemeral queues", ephemeralQueues, []any{tenant}, func(rows pgx.Rows) error {
		var c wire.EphemeralConfig
		err := rows.Scan(&c.Queue, &c.Options)
		declared = append(declared, c)
		return err
	})
	return declared, err
}

// DeclareEphemeral stores a queue's options. It fails with OwnerMoved if the lease is not current.
func (s *Store) DeclareEphemeral(ctx context.Context, l EphemeralLease, c wire.EphemeralConfig) error {
	options, err := json.Marshal(c.Options)
	if err != nil {
		return err
	}
	return s.commitAsOwner(ctx, "declare ephemeral queue", declareEphemeral, l.Tenant, l.Term, c.Queue, json.RawMessage(options))
}

// DeleteEphemeral removes a queue's declaration, if any. It fails with OwnerMoved if the lease is not current.
func (s *Store) DeleteEphemeral(ctx context.Context, l EphemeralLease, queue string) error {
	return s.commitAsOwner(ctx, "delete ephemeral queue", deleteEphemeral, l.Tenant, l.Term, queue)
}

func (s *Store) commitAsOwner(ctx context.Context, op, sql string, args ...any) error {
	var current bool
	err := s.commit(ctx, op, sql, args, []any{&current})
	if err == nil && !current {
		return &wire.Error{Code: wire.OwnerMoved}
	}
	return err
}
