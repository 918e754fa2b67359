package proxy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/httpkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// Cells is the gateway's own business with the brokers of all cells: where they are, how it proves itself to them, and
// what it asks them about tenants. It is the Seeder and the Measurer of the gateway's quota.Gate. Safe for concurrent use.
type Cells struct {
	log    *slog.Logger
	book   Book
	pools  *upstream.Pools
	tokens *upstream.Tokens
}

var (
	_ quota.Seeder   = (*Cells)(nil)
	_ quota.Measurer = (*Cells)(nil)
)

func newCells(log *slog.Logger, c *Config, book Book) *Cells {
	tokens := upstream.NewTokens(c.CellKey)
	pools := upstream.NewPools(log, upstream.Config{
		Brokers: c.Brokers, ConnectTimeout: c.ConnectTime, MaxIdleConns: c.MaxIdleUpstreams,
		ProbeInterval: c.ProbeInterval, SlowStart: c.SlowStart, Multiplex: c.Multiplex,
	}, tokens)
	return &Cells{log: log, book: book, pools: pools, tokens: tokens}
}

// maxInternalAnswer bounds what is read of an answer to a question of ours.
const maxInternalAnswer = 16 << 20

// ask makes one internal call to a ready broker of the cell on behalf of a cluster and reads the JSON answer into out.
func (cs *Cells) ask(ctx context.Context, p *upstream.Pool, as *plans.Cluster, method, path string, body []byte, out any) error {
	b := p.Pick(upstream.HashKey(as.BrokerTenant, 0), upstream.NeedReady, nil)
	if b == nil {
		return fmt.Errorf("cell %s has no ready broker", p.Cell)
	}
	return cs.askBroker(ctx, b, as, method, path, body, out)
}

// askBroker is ask for a given broker.
func (cs *Cells) askBroker(ctx context.Context, b *upstream.Broker, as *plans.Cluster, method, path string, body []byte, out any) error {
	deadline, ok := ctx.Deadline()
	if !ok {
		return errors.New("an internal call without a deadline")
	}
	access := wire.AccessAdmin
	if strings.HasPrefix(path, "/internal/") {
		access = wire.AccessInternal
	}
	tok, err := cs.tokens.Get(as, access, upstream.GatewaySubject, false, time.Now())
	if err != nil {
		return err
	}
	head := fmt.Appendf(nil, "%s %s HTTP/1.1\r\nHost: %s\r\n%s%s: %s\r\nContent-Length: %d\r\n",
		method, path, b.Host, tok.Headers, wire.HeaderRequestID, httpkit.NewRequestID(), len(body))
	if len(body) > 0 {
		head = append(head, "Content-Type: application/json\r\n"...)
	}
	head = append(head, "\r\n"...)
	call := upstream.NewCall()
	defer context.AfterFunc(ctx, func() { call.Cancel(context.Cause(ctx)) })()
	var a *upstream.Response
	req, err := b.Send(call, head, body, time.Now(), deadline)
	if err == nil {
		a, _, err = req.Wait()
	}
	if err != nil {
		return fmt.Errorf("ask %s of broker %s: %w", path, b.Address, err)
	}
	status := a.Status()
	var text []byte
	if s := a.HTTP.BodyStream(); s != nil {
		if text, err = io.ReadAll(io.LimitReader(s, maxInternalAnswer+1)); err != nil || len(text) > maxInternalAnswer {
			a.Abort()
			return fmt.Errorf("read %s of broker %s: %w", path, b.Address, err)
		}
	}
	a.Release()
	if why := b.Rejection(); status == 401 && why != nil {
		return why
	}
	if status != 200 {
		return fmt.Errorf("ask %s of broker %s: status %d", path, b.Address, status)
	}
	if err := json.Unmarshal(text, out); err != nil {
		return fmt.Errorf("read %s of broker %s: %w", path, b.Address, err)
	}
	return nil
}

// namesPage is how many names one question asks for.
const namesPage = 5000

// Seed implements quota.Seeder with the names the cluster's brokers know.
func (cs *Cells) Seed(ctx context.Context, c *plans.Cluster, each func(quota.Pair) error) error {
	p, err := cs.pools.Get(cs.book.Snapshot(), c.Cell)
	if err != nil {
		return err
	}
	var after wire.QueuePartition
	for {
		path := "/internal/v1/tenants/" + c.BrokerTenant.String() + "/names?limit=" + strconv.Itoa(namesPage)
		if after != (wire.QueuePartition{}) {
			path += "&after_queue=" + url.QueryEscape(after.Queue) + "&after_partition=" + url.QueryEscape(after.Partition)
		}
		var page wire.NamesPage
		if err := cs.ask(ctx, p, c, "GET", path, nil, &page); err != nil {
			return err
		}
		for _, n := range page.Names {
			if err := each(quota.Pair{Queue: n.Queue, Partition: n.Partition}); err != nil {
				return err
			}
		}
		if !page.More || len(page.Names) == 0 {
			return nil
		}
		after = page.Names[len(page.Names)-1]
	}
}

// Measure implements quota.Measurer.
func (cs *Cells) Measure(ctx context.Context, c *plans.Cluster) (quota.Usage, error) {
	found, err := cs.usage(ctx, c.Cell, []uuid.UUID{c.BrokerTenant})
	if err != nil {
		return quota.Usage{}, err
	}
	for _, u := range found {
		if u.Tenant == c.BrokerTenant {
			return quota.Usage{RetainedBytes: u.RetainedBytes, ComputedAt: u.ComputedAt}, nil
		}
	}
	return quota.Usage{}, fmt.Errorf("cell %s reported no usage for the cluster", c.Cell)
}

// usage asks a cell how many bytes the tenants of some clusters retain.
func (cs *Cells) usage(ctx context.Context, cell string, tenants []uuid.UUID) ([]wire.TenantUsage, error) {
	p, err := cs.pools.Get(cs.book.Snapshot(), cell)
	if err != nil {
		return nil, err
	}
	var all []wire.TenantUsage
	for some := range slices.Chunk(tenants, wire.MaxUsageTenants) {
		body, err := json.Marshal(wire.UsageQuestion{Tenants: some})
		if err != nil {
			return nil, fmt.Errorf("encode the usage request: %w", err)
		}
		var answer wire.UsageAnswer
		// The question is about many tenants, so it is asked as none of them.
		if err := cs.ask(ctx, p, &p.Self, "POST", "/internal/v1/tenants/usage", body, &answer); err != nil {
			return nil, err
		}
		all = append(all, answer.Tenants...)
	}
	return all, nil
}

// Retained returns the raw payload bytes that the cluster's cell holds of it. Errors are of the cell; ctx needs a deadline.
func (cs *Cells) Retained(ctx context.Context, c *plans.Cluster) (bytes int64, err error) {
	found, err := cs.usage(ctx, c.Cell, []uuid.UUID{c.BrokerTenant})
	if err != nil {
		return 0, err
	}
	for _, u := range found {
		bytes += u.RetainedBytes
	}
	return bytes, nil
}

// RetainedByTenant is Retained for many broker tenants of one cell.
func (cs *Cells) RetainedByTenant(ctx context.Context, cell string, tenants []uuid.UUID) ([]wire.TenantUsage, error) {
	return cs.usage(ctx, cell, tenants)
}

// Wipe has the cluster's cell take some steps of the removal of all it holds of the cluster, for good: from then on the cell
// takes nothing of it any more. Call it until the answer says that it is done; it may be called by anybody at any time.
// Errors are of the cell, and then some steps may have been taken; ctx needs a deadline.
func (cs *Cells) Wipe(ctx context.Context, c *plans.Cluster) (answer wire.WipeAnswer, err error) {
	p, err := cs.pools.Get(cs.book.Snapshot(), c.Cell)
	if err != nil {
		return answer, err
	}
	err = cs.ask(ctx, p, c, "POST", "/internal/v1/tenants/"+c.BrokerTenant.String()+"/wipe", nil, &answer)
	return answer, err
}

// Levels calls each, one call at a time, with the counts and sizes that a cell's brokers report for the given broker
// tenants. It asks every broker, because ephemeral queues are in the memory of one. After an error, the brokers that did
// respond have been reported. ctx needs a deadline.
func (cs *Cells) Levels(ctx context.Context, cell string, tenants []uuid.UUID, each func(tenant uuid.UUID, limit string, level int64)) error {
	p, err := cs.pools.Get(cs.book.Snapshot(), cell)
	if err != nil {
		return err
	}
	brokers := p.Brokers()
	if len(brokers) == 0 {
		return fmt.Errorf("cell %s has no broker", cell)
	}
	var failures []error
	for some := range slices.Chunk(tenants, wire.MaxUsageTenants) {
		body, err := json.Marshal(map[string]any{"tenants": some, "levels": true})
		if err != nil {
			return err
		}
		answers, errs := make([]wire.LevelsAnswer, len(brokers)), make([]error, len(brokers))
		var asking sync.WaitGroup
		for i, b := range brokers {
			asking.Go(func() {
				errs[i] = cs.askBroker(ctx, b, &p.Self, "POST", "/internal/v1/tenants/usage", body, &answers[i])
				if errs[i] == nil && answers[i].Levels == nil {
					errs[i] = fmt.Errorf("broker %s is too old to report levels", b.Address)
				}
			})
		}
		asking.Wait()
		failures = append(failures, errs...)
		for _, answer := range answers {
			for _, tenant := range some {
				for limit, level := range answer.Levels[tenant] {
					each(tenant, limit, level)
				}
			}
		}
	}
	return errors.Join(failures...)
}
