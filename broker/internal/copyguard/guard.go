// Package copyguard lets a cell serve one control database at a time, so that a restored copy cannot change production's
// data: docs/design/restores.md.
package copyguard

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/internal/protocol/lineage"
	"github.com/queengate/queengate/internal/telemetry/metric"
	"github.com/queengate/queengate/wire"
)

const (
	// maxGap is the longest pause between a candidate's requests. After a longer one its wait starts again, because this
	// broker may have been cut off from the owner's gateways too.
	maxGap = 5 * time.Second
	// A request waits up to holdTime for a verdict that is about to change, and an announcement up to announceHold.
	holdTime     = restartSilence + 2*time.Second
	announceHold = 700 * time.Millisecond
	holdStep     = 5 * time.Millisecond
	warnInterval = time.Minute
)

var (
	errRefused = &wire.Error{Code: wire.Unauthorized, Detail: lineage.Refusal, Outcome: wire.OutcomeNone}
	errUnknown = &wire.Error{Code: wire.DatabaseUnavailable, RetryAfter: time.Second, Outcome: wire.OutcomeNone}
)

// Deps connects a Guard to its broker.
type Deps struct {
	InTx         func(ctx context.Context, op string, f func(pgx.Tx) error) error
	DatabaseLost func() bool
	Log          *slog.Logger
	Registry     prometheus.Registerer
}

// Guard decides on the lineages in tokens. It decides from memory, so that a failover needs no database. It is safe for
// concurrent use.
type Guard struct {
	deps      Deps
	now       func() time.Time
	conflicts prometheus.Counter
	wake      chan struct{}
	owner     atomic.Value // record.Owner.ID(), for requests

	mu             sync.Mutex // guards all below
	record         record
	progress       progress
	local          string    // the incarnation of the cell's database
	heard          time.Time // when the owner's gateways last announced themselves to this broker
	heardElsewhere time.Time // to any broker, as of the last sync
	synced         time.Time // when the last successful sync began
	failing        bool      // the last sync failed
	candidates     map[string]*candidate
	warned         time.Time
}

// candidate is a control database that is not accepted.
type candidate struct{ first, last time.Time }

// New returns a Guard. It does no I/O.
func New(deps Deps) *Guard {
	return &Guard{
		deps: deps, now: time.Now, wake: make(chan struct{}, 1), candidates: map[string]*candidate{},
		conflicts: metric.Counter(deps.Registry, "queengate_broker_control_conflicts_total",
			"Requests and announcements from a second control database, such as a restored copy, that were refused."),
	}
}

// Check refuses a request whose token names another control database. A token without a lineage passes, because it is an
// operator's. So does a push before the record could be read, so that the broker can spool it.
func (g *Guard) Check(claim string, push bool) error {
	if owner, _ := g.owner.Load().(string); claim == "" || lineage.IDOf(claim) == owner {
		return nil
	}
	switch verdict := g.await(claim, lineage.Running, holdTime); {
	case verdict == lineage.Accepted, verdict == lineage.Unknown && push && g.owner.Load() == nil:
		return nil
	case verdict == lineage.Unknown:
		return errUnknown
	}
	return errRefused
}

// Announce records that a gateway or command with this lineage is running.
func (g *Guard) Announce(claim string, reason lineage.Reason) lineage.Verdict {
	if claim == "" {
		return lineage.Unknown
	}
	return g.await(claim, reason, announceHold)
}

func (g *Guard) await(claim string, reason lineage.Reason, limit time.Duration) lineage.Verdict {
	l := lineage.Parse(claim)
	if l == nil {
		return lineage.Refused
	}
	for began := time.Now(); ; time.Sleep(holdStep) {
		verdict, pending := g.decide(l, reason)
		if pending && time.Since(began) < limit {
			continue
		}
		if verdict == lineage.Refused || verdict == lineage.Copy {
			g.conflicts.Inc()
		}
		return verdict
	}
}

// decide returns the verdict on l, and whether it is likely to change within holdTime.
func (g *Guard) decide(l lineage.Lineage, reason lineage.Reason) (_ lineage.Verdict, pending bool) {
	lost := g.deps.DatabaseLost()
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.now()
	if g.synced.IsZero() {
		g.requestSync()
		return lineage.Unknown, !lost
	}
	// The source of a move is served, but must still wait to take the cell back.
	if g.admit(l, 0, now) && (reason != lineage.TakeOver || l.ID() == g.record.Owner.ID()) {
		return g.accept(l, reason, now), false
	}

	maps.DeleteFunc(g.candidates, func(_ string, c *candidate) bool { return now.Sub(c.last) > maxGap })
	c := g.candidates[l.ID()]
	if c == nil {
		c = &candidate{first: now}
		g.candidates[l.ID()] = c
	}
	c.last = now
	unread := g.synced.Before(c.first) // another broker may have accepted it
	if unread || now.Sub(g.synced) >= candidateSyncInterval {
		g.requestSync()
	}
	lost = lost || g.failing
	silence := min(now.Sub(c.first), now.Sub(g.heard), now.Sub(g.heardElsewhere))
	g.progress.observe(g.record.Owner, now)
	complete, ownerRuns := g.record.complete(l), now.Sub(g.heard) < restartSilence
	rival := g.record.isRival(l)
	moving := reason == lineage.TakeOver || complete && g.progress.readOnly && (!rival || l.ID() == g.local)
	if moving && now.Sub(g.progress.since) >= moveStall {
		g.deps.Log.Warn("serving a moved control database", "incarnation", l.ID(), "previous", g.record.Owner.ID(), "has_last_heartbeat", complete)
		// Without word from the owner's gateways, the record may have been restored together with l.
		g.record.moveTo(l, complete && (ownerRuns || g.progress.readOnly), now)
		g.record.Move.Confirmed = l.ID() == g.local
		g.owner.Store(l.ID())
		g.requestSync()
	} else if moving {
		return lineage.Waiting, reason == lineage.Running // a held announcement could time out, which would let its gateway start
	}
	if g.admit(l, silence, now) {
		return g.accept(l, reason, now), false
	}

	switch {
	case unread && !lost:
		return lineage.Waiting, true
	case rival: // only the operator can give it the cell
	case complete && g.heard.Sub(c.first) < holdTime:
		return lineage.Waiting, true
	case !ownerRuns && lost:
		return lineage.Unknown, false
	case complete && !ownerRuns: // another broker has heard them more recently
		return lineage.Waiting, false
	case lost && g.heard.Before(c.first): // another broker may have accepted it
		return lineage.Waiting, false
	}
	if g.record.addRival(l[0]) {
		g.requestSync()
	}
	if now.Sub(g.warned) >= warnInterval {
		g.warned = now
		g.deps.Log.Warn("refusing a second control database, which may be a restored copy", "refused", l.ID(), "serving", g.record.Owner.ID())
	}
	if g.record.ahead(l) {
		return lineage.Copy, false
	}
	return lineage.Refused, false
}

// accept notes the reason of an admitted lineage, and returns its verdict. mu is held.
func (g *Guard) accept(l lineage.Lineage, reason lineage.Reason, now time.Time) lineage.Verdict {
	g.progress.observe(g.record.Owner, now)
	switch m := &g.record.Move; {
	case l.ID() != g.record.Owner.ID():
	case reason == lineage.ReadOnly:
		g.progress.readOnly = true
	case reason == lineage.TakeOver:
		m.Confirmed, g.record.ReturnBy = true, time.Time{}
		g.requestSync()
	case reason == lineage.Starting && m.Lossless == l.ID() && now.Before(m.Until):
		return lineage.Moved
	}
	return lineage.Accepted
}

// admit applies record.admit. mu is held.
func (g *Guard) admit(l lineage.Lineage, silence time.Duration, now time.Time) bool {
	before, local := g.record.Owner, g.local
	if g.progress.readOnly && g.record.complete(l) {
		local = "" // decide treats it as a move, so that its gateways learn that nothing was lost
	}
	if !g.record.admit(l, local, silence, now) {
		return false
	}
	g.heard = now
	if owner := g.record.Owner; owner.ID() != before.ID() {
		g.owner.Store(owner.ID())
		g.requestSync()
		g.deps.Log.Info("serving a new incarnation of the control database", "incarnation", owner.ID(), "previous", before.ID())
	} else if now.Sub(g.synced) >= syncInterval || before[0].Heartbeat == 0 && owner[0].Heartbeat > 0 {
		g.requestSync()
	}
	return true
}
