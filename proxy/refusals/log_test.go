package refusals

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/steady"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

var (
	start   = time.Date(2040, 3, 1, 12, 0, 0, 0, time.UTC)
	limited = &wire.Error{Code: wire.RateLimited}
)

type world struct {
	*Log
	t       *testing.T
	cluster uuid.UUID
}

func newWorld(t *testing.T) *world {
	t.Parallel()
	w := &world{Log: New(pgtest.New(t, migrations.Gateway)), t: t}
	w.exec("SELECT queengate.create_cell('c', 'http://broker.invalid:1'), queengate.bootstrap_tenant('a', NULL, 'a', 'free', 'c', 'a@example.com')")
	if err := w.pool.QueryRow(t.Context(), "SELECT id FROM queengate.clusters").Scan(&w.cluster); err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *world) exec(sql string) int64 {
	tag, err := w.pool.Exec(w.t.Context(), sql)
	if err != nil {
		w.t.Fatal(err)
	}
	return tag.RowsAffected()
}

func (w *world) refuse(cluster uuid.UUID, e *wire.Error, at time.Time) uuid.UUID {
	id := uuid.New()
	w.RecordToken(cluster, e, "", at, func() wire.Refusal { return wire.Refusal{RequestID: id.String()} })
	return id
}

func (w *world) want(found bool, id uuid.UUID, at time.Time) wire.Refusal {
	w.t.Helper()
	r, err := w.Find(w.t.Context(), id, uuid.Nil, at)
	if found != (err == nil) || err != nil && !strings.Contains(err.Error(), samplingRule) {
		w.t.Fatalf("got %+v, %v; want found = %v", r, err, found)
	}
	return r
}

func TestFloodIsSampledAndHidesNothingElse(t *testing.T) {
	w := newWorld(t)
	var flood []uuid.UUID
	for range 2 * keptBurst {
		flood = append(flood, w.refuse(w.cluster, limited, start))
	}
	w.want(false, flood[keptBurst], start)
	lastKept, otherCause := flood[keptBurst-1], w.refuse(w.cluster, &wire.Error{Code: wire.Forbidden}, start)
	if w.want(true, lastKept, start).Sampled || !w.want(true, otherCause, start).Sampled {
		t.Error("want Sampled only after a refusal was left out")
	}
	w.want(true, w.refuse(uuid.Nil, limited, start), start)
	for i := range keptPerSecond + 1 {
		w.want(i < keptPerSecond, w.refuse(w.cluster, limited, start.Add(time.Second)), start)
	}
}

func TestRefusalsEndAfterADayOrWithTheirTenant(t *testing.T) {
	w := newWorld(t)
	old, young := w.refuse(w.cluster, limited, start), w.refuse(w.cluster, limited, start.Add(time.Hour))
	later := start.Add(retention + time.Second)
	w.want(true, old, start.Add(retention))
	w.want(false, old, later)
	if err := w.Sweep(t.Context(), later); err != nil || w.exec("SELECT FROM queengate.refusals") != 1 {
		t.Errorf("want one row after the sweep: %v", err)
	}
	w.want(true, young, later)
	unsaved := w.refuse(w.cluster, limited, later)
	w.exec("SELECT queengate.delete_tenant(id, true) FROM queengate.tenants")
	w.want(false, young, later)
	w.want(false, unsaved, later)
}

func TestFlushSkipsAClusterThatIsDeletedMeanwhile(t *testing.T) {
	w := newWorld(t)
	deleted, other := w.refuse(w.cluster, limited, start), w.refuse(uuid.Nil, limited, start)
	err := pgtest.CommitDuring(t, w.pool.Pool, "SELECT queengate.delete_tenant(id, true) FROM queengate.tenants",
		func() error { return w.Flush(t.Context()) })
	if err != nil {
		t.Fatal(err)
	}
	w.want(false, deleted, start)
	w.want(true, other, start)
}

func TestRefusalsSurviveAnOutageInBoundedMemory(t *testing.T) {
	w := newWorld(t)
	w.exec("ALTER TABLE queengate.refusals ADD CONSTRAINT broken CHECK (false)")
	id := w.refuse(w.cluster, wire.Errorf(wire.InvalidRequest, "\x00\xff%s", strings.Repeat("é", 1000)), start)
	now := start
	for range maxUnsaved {
		now = now.Add(time.Second / gatewayPerSecond)
		w.refuse(uuid.New(), limited, now)
	}
	if err := w.Flush(t.Context()); err == nil || w.unsaved.Len() != maxUnsaved {
		t.Fatalf("got %v with %d unsaved", err, w.unsaved.Len())
	}
	last := uuid.Nil
	load := steady.StartFailing(t, func() error {
		err := errors.New("the refusal was dropped")
		now = now.Add(time.Minute) // slow enough for sampling to keep each one
		w.RecordToken(w.cluster, limited, "", now, func() wire.Refusal {
			last, err = uuid.New(), nil
			return wire.Refusal{RequestID: last.String()}
		})
		return err
	})
	w.exec("ALTER TABLE queengate.refusals DROP CONSTRAINT broken")
	if m := w.want(true, id, start).Message; !strings.HasPrefix(m, "\x00é") || len(m) > maxMessageBytes+len("…") {
		t.Errorf("got message %q", m)
	}
	load.Finish()
	w.want(true, last, now)
}

func TestAFullBufferDropsRefusalsOfTheClusterWithTheMost(t *testing.T) {
	w := newWorld(t)
	for i := range maxUnsaved + 1 {
		w.refuse(uuid.Nil, limited, start.Add(time.Duration(i)*time.Second))
	}
	if w.want(true, w.refuse(w.cluster, limited, start), start).Sampled {
		t.Error("the quiet cluster's refusal is marked as sampled")
	}
}

func TestEveryLimitHasAFix(t *testing.T) {
	t.Parallel()
	for _, d := range plans.Definitions() {
		if d.Name != "" && d.Advice == "" {
			t.Errorf("limit %s has no Advice in plans/limits.go", d.Name)
		}
	}
}

func TestRefusedTokensDoNotCrowdOutOtherRefusals(t *testing.T) {
	w, now := newWorld(t), start
	refuseToken := func(reason wire.TokenReason) uuid.UUID {
		id := uuid.New()
		w.RecordToken(w.cluster, &wire.Error{Code: wire.Unauthorized}, reason, now, func() wire.Refusal {
			return wire.Refusal{RequestID: id.String(), Status: 401}
		})
		return id
	}
	w.refuse(w.cluster, limited, now.Add(-time.Second))
	for range keptBurst {
		refuseToken(wire.TokenSignature)
	}
	w.want(false, refuseToken(wire.TokenSignature), now)
	w.want(true, refuseToken(wire.TokenExpired), now)
	w.want(true, w.refuse(w.cluster, limited, now), now)
	if cause, err := w.MainCause(t.Context(), w.cluster, now.Add(-time.Minute)); err != nil || cause == nil || cause.Code != limited.Code {
		t.Errorf("the main cause is %+v, %v", cause, err)
	}
}
