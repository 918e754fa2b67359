package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/internal/lease"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/wire"
)

const (
	heartbeatOp = "heartbeat"
	// heartbeatTimeout exceeds the time that queen.extend_live_leases may take.
	heartbeatTimeout = 20 * time.Second
	// claimTooLate is the SQLSTATE of queen.check_claim_deadline.
	claimTooLate = "QG007"
)

var sqlHeartbeat = statement(`SELECT written, outage, extended, skipped FROM queen.write_heartbeat($1, $2, $3)`)

type needsHeartbeatKey struct{}

// needsHeartbeat marks a call that acts on the expiry of a lease or a Kafka session. After an outage, acquire extends them
// before such a call gets its connection.
func needsHeartbeat(ctx context.Context) context.Context {
	return context.WithValue(ctx, needsHeartbeatKey{}, true)
}

// UseHeartbeat makes leases outlast outages of the cell, from now until run returns. run writes heartbeats until its context
// ends.
func (s *Store) UseHeartbeat(h *lease.Heartbeat) (run func(context.Context) error) {
	s.heartbeat.Store(h)
	h.Contact.HeardGateway(time.Now())
	return func(ctx context.Context) error {
		defer s.heartbeat.CompareAndSwap(h, nil)
		for range wait.NowAndEvery(ctx, lease.HeartbeatInterval) {
			if h.Suspended() {
				continue
			}
			if err := s.heartbeatFromPool(ctx, h); err != nil && ctx.Err() == nil {
				h.Log.Debug("cannot write the heartbeat; will retry", "err", err)
			}
		}
		return nil
	}
}

func (s *Store) heartbeatFromPool(ctx context.Context, h *lease.Heartbeat) error {
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	conn, err := s.acquire(ctx, heartbeatOp)
	if err != nil {
		return err
	}
	defer conn.Release()
	return writeHeartbeat(ctx, h, conn.Conn())
}

func writeHeartbeat(ctx context.Context, h *lease.Heartbeat, conn *pgx.Conn) error {
	write := func(c lease.HeartbeatCall) (r lease.HeartbeatResult, err error) {
		err = conn.QueryRow(ctx, sqlHeartbeat, c.MinOutage, c.Extend, c.DiskFull).Scan(&r.Written, &r.Outage, &r.Extended, &r.Skipped)
		_ = pg.Confirmed(conn, nil) // a heartbeat may be lost, but its warning must not fail the next commit
		return r, err
	}
	err := h.Write(write)
	if err == nil && h.Stale() { // its own wait for the standby may have been an outage
		err = h.Write(write)
	}
	if pg.LockTimeout(err) { // no broker can write a heartbeat, so this is an outage and not overload
		return &wire.Error{Code: wire.DatabaseUnavailable, RetryAfter: time.Second, Outcome: wire.OutcomeNone}
	}
	return err
}

// heartbeatBefore writes a heartbeat if a call could otherwise find a lease expired because of an outage.
func (s *Store) heartbeatBefore(ctx context.Context, conn *pgx.Conn) error {
	if h := s.heartbeat.Load(); h != nil && ctx.Value(needsHeartbeatKey{}) != nil && h.Stale() {
		return writeHeartbeat(context.WithoutCancel(ctx), h, conn)
	}
	return nil
}

// withClaimDeadline runs a claim that passes deadline to queen.check_claim_deadline. One that started too late has changed nothing,
// and runs again after a heartbeat.
func (s *Store) withClaimDeadline(ctx context.Context, conn *pgx.Conn, claim func(deadline int64) error) error {
	h := s.heartbeat.Load()
	if h == nil {
		return claim(0)
	}
	if err := claim(h.ClaimDeadline()); pg.State(err) != claimTooLate {
		return err
	}
	if err := writeHeartbeat(context.WithoutCancel(ctx), h, conn); err != nil {
		return pg.Error(heartbeatOp, err)
	}
	return claim(h.ClaimDeadline())
}

// claimDeadline returns the argument of queen.before_deadline.
func (s *Store) claimDeadline() int64 {
	if h := s.heartbeat.Load(); h != nil {
		return h.ClaimDeadline()
	}
	return 0
}
