package move

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/controlplane/cellclient"
	"github.com/queengate/queengate/controlplane/restore/presence"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/internal/wait"
)

const (
	// retryTime is how long a step is retried while its cell is unavailable.
	retryTime = time.Minute
	// callTimeout exceeds the longest step, which restores the rows of the longest pause.
	callTimeout = 3 * time.Minute
	// maxRetryPause is the longest wait between two tries of a step.
	maxRetryPause = time.Second
)

// errCellGone means that the operator has deleted a cell or marked it dead, so no step waits for it.
var errCellGone = errors.New("the cell is dead or was deleted")

// cell takes the steps of one tenant and attempt in one cell.
type cell struct {
	*cellclient.Cell
	tenant  uuid.UUID
	attempt int64
	onRetry func(error) // gets the error of each failed try, and nil after a success; optional

	preferred atomic.Int64 // modulo the number of brokers
}

func (m *Mover) openCell(ctx context.Context, slug string, tenant uuid.UUID) (*cell, error) {
	var addresses string
	err := pg.Wrap(m.Pool).QueryRow(ctx, `SELECT base_url FROM queengate.cells WHERE slug = $1 AND status <> 'dead'`, slug).Scan(&addresses)
	if errors.Is(err, pgx.ErrNoRows) {
		err = errCellGone
	}
	var c *cellclient.Cell
	if err == nil {
		c, err = cellclient.Open(ctx, slug, m.Key, strings.Split(cmp.Or(strings.Join(m.Brokers[slug], ","), addresses), ","))
	}
	if err != nil {
		return nil, fmt.Errorf("cell %s: %w", slug, err)
	}
	if m.Lineage != nil {
		err = presence.NameDatabase(ctx, m.Pool, c)
		c.Lineage = m.Lineage
	} else {
		err = presence.Introduce(ctx, m.Pool, c, false)
	}
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("cell %s: %w", slug, err)
	}
	return &cell{Cell: c, tenant: tenant}, nil
}

// send takes a step at one broker, once.
func (c *cell) send(ctx context.Context, b *cellclient.Broker, in movewire.Message) (*movewire.Message, error) {
	in.Attempt = c.attempt
	if deadline, ok := ctx.Deadline(); ok {
		in.TimeoutMS = max(time.Until(deadline).Milliseconds(), 0) + 1
	}
	line, data, err := in.Encode()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	body, err := b.Call(ctx, c.tenant, http.MethodPost, movewire.Path, append(line, data...))
	if hasStatus(err, http.StatusRequestEntityTooLarge) {
		err = fmt.Errorf("%w: raise broker.max_body_bytes above %d", err, len(line)+len(data))
	}
	if err != nil {
		return nil, fmt.Errorf("cell %s: %w", c.Slug, err)
	}
	return movewire.Decode(body)
}

// do takes a step at any broker. While the cell is unavailable it tries the brokers in turn, for up to retryTime.
func (c *cell) do(ctx context.Context, in movewire.Message) (*movewire.Message, error) {
	giveUp := time.Now().Add(retryTime)
	for pause := 10 * time.Millisecond; ; pause = min(2*pause, maxRetryPause) {
		out, err := c.send(ctx, c.Brokers[c.preferred.Load()%int64(len(c.Brokers))], in)
		if c.onRetry != nil && ctx.Err() == nil {
			c.onRetry(err)
		}
		if !transient(err) || time.Now().After(giveUp) || !wait.Sleep(ctx, pause) {
			return out, err
		}
		c.preferred.Add(1)
	}
}

// step is do for a step without arguments or result.
func (c *cell) step(ctx context.Context, step movewire.Step) error {
	_, err := c.do(ctx, movewire.Message{Step: step})
	return err
}

// record returns what the cell records of the tenant's transfers.
func (c *cell) record(ctx context.Context) (*movewire.Copy, error) {
	out, err := c.do(ctx, movewire.Message{Step: movewire.Describe})
	if err != nil {
		return nil, err
	}
	return out.Copy, nil
}

// all takes a step at every broker at the same time, once.
func (c *cell) all(ctx context.Context, step func(*cellclient.Broker) error) error {
	errs := make([]error, len(c.Brokers))
	var calls sync.WaitGroup
	for i, b := range c.Brokers {
		calls.Go(func() { errs[i] = step(b) })
	}
	calls.Wait()
	return cmp.Or(cmp.Or(errs...), ctx.Err())
}

// clear deletes the rows that the cell has given up. It works for at most half of the time, to leave the cell to its tenants.
func (c *cell) clear(ctx context.Context) error {
	for {
		began := time.Now()
		out, err := c.do(ctx, movewire.Message{Step: movewire.Clear})
		if err != nil || out.Done {
			return err
		}
		wait.Sleep(ctx, time.Since(began))
	}
}

// discard deletes whatever earlier attempts have copied into the cell. It reports false if the cell serves the tenant.
func (c *cell) discard(ctx context.Context) (bool, error) {
	out, err := c.do(ctx, movewire.Message{Step: movewire.Discard})
	if err != nil || !out.Done {
		return false, err
	}
	return true, c.clear(ctx)
}

// announceTimeout bounds the wait for brokers to read a new fence. After that long, they reload fences before a request anyway.
const announceTimeout = 3 * time.Second

// receive makes the cell the target of the attempt.
func (c *cell) receive(ctx context.Context) error {
	if empty, err := c.discard(ctx); err != nil || !empty {
		return cmp.Or(err, errTargetHasData(c.Slug))
	}
	if err := c.step(ctx, movewire.Receive); err != nil {
		return err
	}
	// A small move can switch before the brokers notice the fence. Until the activation they would then serve an empty cluster,
	// and refuse its acks and Kafka members. A broker that misses this step reads the fence within seconds by itself.
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	_ = c.all(ctx, func(b *cellclient.Broker) error {
		_, err := c.send(ctx, b, movewire.Message{Step: movewire.Quiesce})
		return err
	})
	return nil
}

func hasStatus(err error, statuses ...int) bool {
	e, ok := errors.AsType[*cellclient.ResponseError](err)
	return ok && slices.Contains(statuses, e.Status)
}

// outdated reports that a cell refuses the attempt, although a later one may succeed.
func outdated(err error) bool { return hasStatus(err, http.StatusPreconditionFailed) }

// transient reports an error of a step that repeating it can cure.
func transient(err error) bool {
	if e, ok := errors.AsType[*cellclient.ResponseError](err); ok {
		return e.Status >= 500 || e.Status == http.StatusRequestTimeout
	}
	return err != nil
}
