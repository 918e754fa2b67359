// Package schedule keeps recurring schedules in the control database, and pushes their ticks through a gateway.
//
// A gateway leases a due schedule, pushes its tick and then advances it. See docs/design/control-plane.md.
package schedule

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"log/slog"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/credentials/keyring"
	"github.com/queengate/queengate/internal/cronexpr"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

const (
	maxPerCluster   = 10_000 // whatever the plan says
	databaseTimeout = 10 * time.Second
	shownTicks      = 3

	// Clusters take turns at a few connections, so that their requests leave the rest of the pool to ticks and logins.
	requestConnections = 2
	maxWaitingRequests = 1024
)

// Service is one gateway's access to the schedules. It is safe for concurrent use. Its errors for requests are *wire.Error.
type Service struct {
	log      *slog.Logger
	pool     pg.Pool
	keys     keyring.Ring
	keyID    int64 // of the key that encrypts
	requests *fair.Semaphore[uuid.UUID]
}

// New returns a Service on the control database. The first storage key encrypts payloads, and all decrypt.
func New(log *slog.Logger, pool *pgxpool.Pool, storageKeys [][]byte) (*Service, error) {
	keys, err := keyring.New(keyring.Schedules, storageKeys...)
	if err != nil {
		return nil, err
	}
	fingerprint := sha256.Sum256(append([]byte("queengate schedule key id 1"), storageKeys[0]...))
	return &Service{
		log: log, pool: pg.Wrap(pool), keys: keys, keyID: int64(binary.BigEndian.Uint64(fingerprint[:])),
		requests: fair.NewSemaphore[uuid.UUID](requestConnections, 1, maxWaitingRequests, nil),
	}, nil
}

// inTurn runs the statements of a request in the cluster's turn. outcome is reported if the database fails.
func (s *Service) inTurn(cluster uuid.UUID, outcome wire.Outcome, run func(context.Context) error) error {
	if !s.requests.Enter(cluster, 0, databaseTimeout, nil) {
		return wire.Errorf(wire.GatewayOverloaded, "too many requests for schedules are waiting; retry later")
	}
	defer s.requests.Leave()
	ctx, cancel := context.WithTimeout(context.Background(), databaseTimeout)
	defer cancel()
	err := run(ctx)
	if errors.Is(err, pgx.ErrNoRows) {
		return wire.Errorf(wire.NotFound, "the schedule does not exist")
	}
	if _, refused := errors.AsType[*wire.Error](err); err == nil || refused {
		return err
	}
	e := wire.Wrap(wire.DatabaseUnavailable, err)
	e.Outcome = outcome
	return e
}

const shownColumns = "name, queue, partition, cron, timezone, next_tick, next_local, last_result"

const selectWithPayload = "SELECT " + shownColumns + ", payload FROM queengate.schedules WHERE cluster_id = $1 AND name = $2"

// versionOf leaves out what a tick changes.
func versionOf(s wire.Schedule, payload []byte) int64 {
	return wire.SettingsVersion(s.Queue, s.Partition, s.Cron, s.Timezone, s.Paused, string(payload))
}

// scanSchedule reads shownColumns, and any further columns into more.
func scanSchedule(row pgx.Row, more ...any) (s wire.Schedule, err error) {
	var next *time.Time
	var local string
	if err := row.Scan(append([]any{&s.Name, &s.Queue, &s.Partition, &s.Cron, &s.Timezone, &next, &local, &s.LastResult}, more...)...); err != nil {
		return s, err
	}
	s.Paused, s.NextTimes = next == nil, []time.Time{}
	if s.Paused {
		return s, nil
	}
	s.NextTimes = append(s.NextTimes, next.UTC())
	if times, err := parseTimetable(s.Cron, s.Timezone); err == nil { // another gateway may know newer time zones
		tick := times.storedTick(*next, local)
		for range shownTicks - 1 {
			tick = times.following(tick)
			s.NextTimes = append(s.NextTimes, tick.UTC())
		}
	}
	return s, nil
}

// lockCluster serializes the changes to a cluster's schedules, and returns the time.
func lockCluster(ctx context.Context, tx pgx.Tx, cluster uuid.UUID) (now time.Time, err error) {
	err = tx.QueryRow(ctx, "SELECT queengate.schedule_clock() FROM pg_advisory_xact_lock(hashtextextended('schedules ' || $1::uuid, 0))", cluster).Scan(&now)
	return now, err
}

// putSchedule keeps the progress of a schedule whose times are unchanged, so programs can declare it at every start.
const putSchedule = `
INSERT INTO queengate.schedules AS s (cluster_id, name, queue, partition, cron, timezone, payload, key_id, next_tick, due_at, next_local)
VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $9, $11)
ON CONFLICT (cluster_id, name) DO UPDATE SET queue = $3, partition = $4, cron = $5, timezone = $6, payload = $7, key_id = $8,
	next_tick = CASE WHEN $10 THEN s.next_tick ELSE $9 END,
	next_local = CASE WHEN $10 THEN s.next_local ELSE $11 END,
	due_at = CASE WHEN $10 THEN s.due_at ELSE $9 END,
	lease = CASE WHEN $10 THEN s.lease END
RETURNING ` + shownColumns

// Put creates or replaces a schedule. shadowed reports that it exceeds a plan limit that is in shadow mode.
func (s *Service) Put(c *plans.Cluster, name string, config wire.ScheduleConfig) (saved wire.Schedule, shadowed bool, _ error) {
	config.Cron = cronexpr.PlainForm(config.Cron)
	times, err := parseTimetable(config.Cron, config.Timezone)
	if err != nil {
		return saved, false, err
	}
	payload := s.keys.Encrypt(payloadName(c.ID, name), config.Payload)
	err = s.inTurn(c.ID, wire.OutcomeUnknown, func(ctx context.Context) error {
		return pg.Tx(ctx, s.pool.Pool, func(tx pgx.Tx) error {
			now, err := lockCluster(ctx, tx, c.ID)
			if err != nil {
				return err
			}
			var encrypted []byte
			old, err := scanSchedule(tx.QueryRow(ctx, selectWithPayload, c.ID, name), &encrypted)
			exists := err == nil
			if errors.Is(err, pgx.ErrNoRows) {
				shadowed, err = checkLimit(ctx, tx, c)
			}
			if err != nil {
				return err
			}
			paused := *cmp.Or(config.Paused, &old.Paused)
			sameTimes := exists && old.Cron == config.Cron && old.Timezone == config.Timezone && old.Paused == paused
			var current int64
			if exists && config.Expect != nil {
				stored, err := s.decrypt(c.ID, name, encrypted)
				if err != nil {
					return err
				}
				current = versionOf(old, stored)
			}
			var next *time.Time
			var local string
			if !paused {
				next = new(times.next(now))
				local = times.formatLocal(*next)
			}
			saved, err = scanSchedule(tx.QueryRow(ctx, putSchedule,
				c.ID, name, config.Queue, config.Partition, config.Cron, config.Timezone, payload, s.keyID, next, sameTimes, local))
			if err != nil {
				return err
			}
			saved.Version = versionOf(saved, config.Payload)
			return wire.CheckExpect(config.Expect, current, saved.Version, "schedule") // an error rolls the write back
		})
	})
	return saved, shadowed, err
}

// checkLimit decides whether a cluster may have one more schedule.
func checkLimit(ctx context.Context, tx pgx.Tx, c *plans.Cluster) (shadowed bool, _ error) {
	var used int64
	if err := tx.QueryRow(ctx, "SELECT count(*) FROM queengate.schedules WHERE cluster_id = $1", c.ID).Scan(&used); err != nil {
		return false, err
	}
	limit, mode := int64(maxPerCluster), c.Limits.Mode(plans.LimitSchedules)
	if planned := c.Limits.MaxSchedules; planned != nil && mode == plans.Enforce {
		limit = min(limit, *planned)
	} else if planned != nil && mode == plans.Shadow {
		shadowed = used >= *planned
	}
	if used < limit {
		return shadowed, nil
	}
	e := wire.Errorf(wire.QuotaExceeded, "the cluster may have at most %d schedules; delete one first", limit)
	e.Limit = &wire.Limit{Name: plans.LimitSchedules, Limit: float64(limit), Used: float64(used), Unit: "schedules"}
	return false, e
}

// SetPaused pauses or resumes a schedule. The ticks of a pause are never pushed.
func (s *Service) SetPaused(cluster uuid.UUID, name string, paused bool) (saved wire.Schedule, _ error) {
	err := s.inTurn(cluster, wire.OutcomeUnknown, func(ctx context.Context) error {
		return pg.Tx(ctx, s.pool.Pool, func(tx pgx.Tx) error {
			now, err := lockCluster(ctx, tx, cluster)
			if err != nil {
				return err
			}
			saved, err = scanSchedule(tx.QueryRow(ctx, "SELECT "+shownColumns+" FROM queengate.schedules WHERE cluster_id = $1 AND name = $2", cluster, name))
			if err != nil || saved.Paused == paused {
				return err
			}
			var next *time.Time
			var local string
			if !paused {
				times, err := parseTimetable(saved.Cron, saved.Timezone)
				if err != nil {
					return err
				}
				next = new(times.next(now))
				local = times.formatLocal(*next)
			}
			saved, err = scanSchedule(tx.QueryRow(ctx, `UPDATE queengate.schedules SET next_tick = $3, due_at = $3, next_local = $4, lease = NULL
				WHERE cluster_id = $1 AND name = $2 RETURNING `+shownColumns, cluster, name, next, local))
			return err
		})
	})
	return saved, err
}

// Get returns a schedule, with its payload or marked as withheld.
func (s *Service) Get(cluster uuid.UUID, name string, withPayload bool) (found wire.Schedule, _ error) {
	var encrypted []byte
	err := s.inTurn(cluster, wire.OutcomeNone, func(ctx context.Context) (err error) {
		row := s.pool.QueryRow(ctx, selectWithPayload, cluster, name)
		found, err = scanSchedule(row, &encrypted)
		return err
	})
	if found.PayloadWithheld = !withPayload; err == nil && withPayload {
		found.Payload, err = s.decrypt(cluster, name, encrypted)
		found.Version = versionOf(found, found.Payload)
	}
	return found, err
}

// RunNow pushes a schedule's message once, even while it is paused. Its ticks and its last result stay as they are.
// Runs with the same key, a UUID of version 7, have the same transaction id if the key is from the last day. It may be uuid.Nil.
func (s *Service) RunNow(g Gateway, c *plans.Cluster, name string, key uuid.UUID) (wire.ScheduleRun, error) {
	found, err := s.Get(c.ID, name, true)
	if err != nil {
		return wire.ScheduleRun{}, err
	}
	// The id has the form of a tick's, which handlers may parse. Only its fraction of a second sets it apart.
	now, layout := time.Now().UTC(), "2006-01-02T15:04:05.000000Z"
	if made := time.Unix(key.Time().UnixTime()); key != uuid.Nil && now.Sub(made).Abs() < 24*time.Hour {
		random := time.Duration(binary.BigEndian.Uint32(key[12:])) % time.Millisecond // the key's time has only milliseconds
		now, layout = made.Add(random).UTC(), "2006-01-02T15:04:05.000000000Z"
	}
	id := "schedule:" + name + ":" + now.Format(layout)
	if e := g.Push(c, Tick{Queue: found.Queue, Partition: found.Partition, TransactionID: id, Payload: found.Payload, Time: now}); e != nil {
		return wire.ScheduleRun{}, e
	}
	return wire.ScheduleRun{Queue: found.Queue, Partition: found.Partition, TransactionID: id}, nil
}

// Delete reports whether the schedule existed.
func (s *Service) Delete(cluster uuid.UUID, name string) (deleted bool, _ error) {
	err := s.inTurn(cluster, wire.OutcomeUnknown, func(ctx context.Context) error {
		return pg.Tx(ctx, s.pool.Pool, func(tx pgx.Tx) error {
			tag, err := tx.Exec(ctx, "DELETE FROM queengate.schedules WHERE cluster_id = $1 AND name = $2", cluster, name)
			deleted = tag.RowsAffected() > 0
			return err
		})
	})
	return deleted, err
}
