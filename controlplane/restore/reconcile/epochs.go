package reconcile

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/protocol/epoch"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
)

// recentEpochs is how long failovers and restores are listed. The audit log keeps them.
const recentEpochs = 7 * 24 * time.Hour

func (c *cell) readEpochs(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	body, _ := json.Marshal(kafkawire.ExpiriesRequest{Expiries: true, EpochsSince: new(time.Now().Add(-recentEpochs))}) // a plain struct
	body, err := c.broker.Call(ctx, uuid.Nil, http.MethodPost, "/internal/v1/tenants/usage", body)
	if err != nil {
		return err
	}
	var resp kafkawire.ExpiriesResponse
	err = json.Unmarshal(body, &resp)
	c.epochs = resp.Epochs
	return err
}

func (r *Reconciler) epochNotices(ctx context.Context) (all []Notice, _ error) {
	var control []epoch.Event
	err := r.Control.QueryRow(ctx, `SELECT json_agg(e ORDER BY id) FROM queengate.epochs e WHERE began_at > now() - $1::interval`, recentEpochs).Scan(&control)
	if err != nil {
		return nil, fmt.Errorf("list the epochs of the control database: %w", err)
	}
	add := func(database string, e epoch.Event, repair, ifLost string) {
		advice := "this needs no action, unless the database was in use after its last surviving write" + ifLost
		if e.WentBack() {
			advice = "later writes are undone, so " + repair
		}
		if e.Notable() {
			all = append(all, Notice{fmt.Sprintf("new epoch: %s %s", database, e), advice})
		}
	}
	for _, e := range control {
		add("the control database", e, "repeat them, above all the revocations of keys", "; if so, repeat the later changes, above all the revocations of keys")
	}
	for _, c := range r.compared {
		if c.rescue {
			continue
		}
		for _, e := range c.epochs {
			err := r.Control.QueryRow(ctx, `SELECT EXISTS (SELECT FROM queengate.operations WHERE id = $1)`, c.confirmationID(e)).Scan(&e.Confirmed)
			if err != nil {
				return nil, fmt.Errorf("look for a confirmed loss: %w", err)
			}
			add("the database of cell "+c.slug, e, "ask the tenants to repeat them", "; if so, tell the tenants with: queengate reconcile --confirm-loss "+c.epochName(e))
		}
	}
	return all, nil
}

func (c *cell) epochName(e epoch.Event) string {
	return c.slug + "@" + e.BeganAt.UTC().Format(time.RFC3339)
}

// confirmationID is the id of the audit entry with which the operator confirms a loss.
func (c *cell) confirmationID(e epoch.Event) uuid.UUID {
	return uuid.NewSHA1(uuid.Nil, []byte(c.epochName(e)))
}

// ConfirmLoss tells a cell's clusters that an epoch has undone writes, unless they have been told. name is from a Notice. It must
// follow Compare.
func (r *Reconciler) ConfirmLoss(ctx context.Context, name string) error {
	for _, c := range r.compared {
		for _, e := range c.epochs {
			if c.epochName(e) != name || !e.Notable() {
				continue
			}
			if e.WentBack() {
				return nil
			}
			e.Confirmed, e.ReportID = true, uuid.Nil
			_, err := r.Control.Exec(ctx, `SELECT queengate.report_cell_epoch($1, $2, $3, true, $4)`, c.confirmationID(e), c.slug, e.BeganAt, e)
			return err
		}
	}
	return fmt.Errorf("%s is not listed as a new epoch; run reconcile without flags, and copy CELL@TIME from its advice", name)
}
