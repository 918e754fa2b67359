package reconcile

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/controlplane/cellclient"
	"github.com/queengate/queengate/internal/protocol/epoch"
	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/wire"
)

const (
	readTimeout = 30 * time.Second
	// repairTimeout exceeds the longest step, which parks or restores all live rows of a cluster.
	repairTimeout = 3 * time.Minute
	// stepPause leaves the cell to its tenants between two steps that delete data.
	stepPause = 250 * time.Millisecond
)

// Database answers Compare's questions about a cell in place of its brokers.
type Database interface {
	Tenants(ctx context.Context, after uuid.UUID) (wire.TenantInventory, error)
	Transfer(ctx context.Context, tenant uuid.UUID, in *movewire.Message) (*movewire.Message, error)
}

// cell is what one broker reports of its cell. Repairs use the same broker, so that they change the database that was compared.
type cell struct {
	slug     string
	db       Database // replaces broker; optional
	broker   *cellclient.Broker
	database string // see movewire.Broker
	rescue   bool
	epochs   []epoch.Event
	tenants  map[uuid.UUID]replica
}

// readCell asks the brokers in turn.
func readCell(ctx context.Context, brokers *cellclient.Cell) (_ *cell, errs error) {
	for _, broker := range brokers.Brokers {
		c := &cell{slug: brokers.Slug, broker: broker, tenants: map[uuid.UUID]replica{}}
		err := c.read(ctx)
		if err == nil {
			err = c.readEpochs(ctx)
		}
		if err == nil {
			return c, nil
		}
		errs = errors.Join(errs, err)
	}
	return nil, errs
}

func (c *cell) read(ctx context.Context) error {
	described, err := c.step(ctx, readTimeout, uuid.Nil, movewire.Message{Step: movewire.Describe})
	if err != nil {
		return err
	}
	c.database, c.rescue = described.Broker.Database, described.Broker.Rescue
	for after, more := uuid.Nil, true; more; {
		page, err := c.inventory(ctx, after)
		if err != nil {
			return err
		}
		for _, stored := range page.Tenants {
			c.tenants[stored.ID], after = replica{stored: stored}, stored.ID
		}
		more = page.More
	}
	for after := uuid.Nil; ; {
		page, err := c.step(ctx, readTimeout, uuid.Nil, movewire.Message{Step: movewire.ListCopies, After: after})
		if err != nil || len(page.Copies) == 0 {
			return err
		}
		for _, held := range page.Copies {
			c.tenants[held.Tenant], after = replica{stored: c.tenants[held.Tenant].stored, Copy: held}, held.Tenant
		}
	}
}

func (c *cell) inventory(ctx context.Context, after uuid.UUID) (page wire.TenantInventory, err error) {
	if c.db != nil {
		return c.db.Tenants(ctx, after)
	}
	err = c.call(ctx, uuid.Nil, http.MethodGet, "/internal/v1/tenants?after="+after.String(), &page)
	return page, err
}

func (c *cell) call(ctx context.Context, tenant uuid.UUID, method, path string, out any) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	body, err := c.broker.Call(ctx, tenant, method, path, nil)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, out)
}

func (c *cell) step(ctx context.Context, timeout time.Duration, tenant uuid.UUID, in movewire.Message) (*movewire.Message, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if c.db != nil {
		return c.db.Transfer(ctx, tenant, &in)
	}
	line, _, err := in.Encode()
	if err != nil {
		return nil, err
	}
	body, err := c.broker.Call(ctx, tenant, http.MethodPost, movewire.Path, line)
	if err != nil {
		return nil, err
	}
	return movewire.Decode(body)
}

// change takes a step in the attempt after the one that was compared. The cell refuses it if a job has begun there since.
func (r replica) change(ctx context.Context, step movewire.Step, number int64) (done bool, err error) {
	out, err := r.cell.step(ctx, repairTimeout, r.stored.ID, movewire.Message{Step: step, Attempt: r.Attempt + 1, Number: number})
	return err == nil && out.Done, err
}

func repeat(step func() (done bool, err error)) error {
	for {
		if done, err := step(); err != nil || done {
			return err
		}
		time.Sleep(stepPause)
	}
}

// reopen makes the cell serve the tenant: see queen.reopen_tenant.
func (r replica) reopen(ctx context.Context, arrived int64) error {
	return repeat(func() (bool, error) { return r.change(ctx, movewire.Reopen, arrived) })
}

// drop deletes the copy as a move does, so that the cell keeps refusing the tenant but can receive it again.
func (r replica) drop(ctx context.Context) error {
	step := movewire.Leave
	if r.partial() || r.State == "ready" {
		step = movewire.Discard
	}
	if _, err := r.change(ctx, step, 0); err != nil {
		return err
	}
	return repeat(func() (bool, error) { return r.change(ctx, movewire.Clear, 0) })
}

// wipe deletes the copy as the deletion of a cluster does.
func (r replica) wipe(ctx context.Context) error {
	if !r.Settled() {
		if err := r.reopen(ctx, 0); err != nil {
			return err
		}
	}
	return repeat(func() (bool, error) {
		var step wire.WipeAnswer
		err := r.cell.call(ctx, r.stored.ID, http.MethodPost, "/internal/v1/tenants/"+r.stored.ID.String()+"/wipe", &step)
		return step.Done, err
	})
}

// checkUnchanged fails if the cell's database has restarted, or has taken a step for the tenant, since the comparison.
func (r replica) checkUnchanged(ctx context.Context) error {
	now, err := r.cell.step(ctx, readTimeout, r.stored.ID, movewire.Message{Step: movewire.Describe})
	if err == nil && (*now.Copy != r.Copy || now.Broker.Database != r.cell.database) {
		err = fmt.Errorf("cell %s has changed since the comparison; run the command again", r.cell.slug)
	}
	return err
}
