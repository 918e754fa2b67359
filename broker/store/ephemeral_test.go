package store

import (
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

func (h *hunter) asEphemeralOwner(f func(EphemeralLease) error) error {
	_, lease, err := h.db.ClaimEphemeral(h.ctx, h.tenant, EphemeralOwner{Epoch: h.name()}, 0)
	if err == nil {
		err = f(lease)
	}
	if err != nil && wire.AsError(err).Code == wire.OwnerMoved {
		return nil
	}
	return err
}

func TestEphemeralLeaseHasOneHolder(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	claim := func(self, want EphemeralOwner, ttl time.Duration) EphemeralLease {
		t.Helper()
		owner, lease, err := w.store.ClaimEphemeral(w.ctx, w.tenant, self, ttl)
		if err != nil || owner != want {
			t.Fatalf("claim by %v: owner %v, want %v: %v", self, owner, want, err)
		}
		return lease
	}
	a, b, restarted := EphemeralOwner{"a", "one", "x:1"}, EphemeralOwner{"b", "two", "x:1"}, EphemeralOwner{"c", "one", "x:1"}
	first := claim(a, a, time.Hour)
	claim(b, a, time.Hour)
	if claim(a, a, 0) != first {
		t.Error("the term changed without a change of owner")
	}
	claim(b, b, 0)
	if claim(a, a, time.Hour) == first {
		t.Error("the term survived another owner")
	}
	if renewed, err := w.store.RenewEphemeral(w.ctx, []EphemeralLease{first}, time.Hour); err != nil || len(renewed) > 0 {
		t.Errorf("renewal of a past term: %v, %v", renewed, err)
	}
	if e := wire.AsError(w.store.DeclareEphemeral(w.ctx, first, wire.EphemeralConfig{Queue: "q"})); e == nil || e.Code != wire.OwnerMoved {
		t.Errorf("declaration in a past term: %v", e)
	}
	claim(restarted, restarted, time.Hour)
}

func TestRenewingEphemeralLeasesDoesNotWaitForAWipe(t *testing.T) {
	t.Parallel()
	w, wiped := newWorld(t), uuid.New()
	var leases []EphemeralLease
	for _, tenant := range []uuid.UUID{wiped, w.tenant} {
		_, l, err := w.store.ClaimEphemeral(w.ctx, tenant, EphemeralOwner{Epoch: "e"}, time.Minute)
		leases = append(leases, noError(l, err))
	}
	wipe := noError(w.connect().Begin(w.ctx))
	noError(wipe.Exec(w.ctx, "DELETE FROM queen.ephemeral_owners WHERE tenant_id = $1", wiped))
	if renewed, err := w.store.RenewEphemeral(w.ctx, leases, time.Minute); err != nil || !renewed[w.tenant] || renewed[wiped] {
		t.Errorf("renewed %v, error %v", renewed, err)
	}
}
