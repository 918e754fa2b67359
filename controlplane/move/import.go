package move

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// An import raises the cell's ids above those in the file, and the ids of a cell end at 2^34. These are the highest that a file
// may have, without and with Import.HighIDs.
const (
	maxImportedID = 1 << 30
	maxHighID     = 3<<32 - 1
)

// Import names the cluster that an import creates, and its tenant, which is created if it is missing.
type Import struct {
	Tenant, Cluster, Plan string
	Cell                  string // empty: the least loaded one of the plan's class
	BytesPerSec           int64
	NewTenant             bool   // fail if the tenant exists
	HighIDs               bool   // accept queue and partition ids that use up much of the cell's range
	Clone                 *Clone // nil: the cluster keeps the identity that it has in the file
}

// Import creates a cluster from a file that Verify has returned as f, and returns its cell. After an error there is no
// cluster, and the cell keeps nothing of the file.
func (m *Mover) Import(ctx context.Context, from io.Reader, f *File, as Import) (cell string, _ error) {
	if err := m.checkTenant(ctx, &as); err != nil {
		return "", err
	}
	if as.Cell == "" {
		if err := pg.Wrap(m.Pool).QueryRow(ctx, `SELECT queengate.least_loaded_cell($1)`, as.Plan).Scan(&as.Cell); err != nil {
			return "", plainError(err)
		}
	}
	if _, err := pg.Wrap(m.Pool).Exec(ctx, `SELECT queengate.check_disk($1, $2)`, as.Cell, f.Bytes); err != nil {
		return "", plainError(err)
	}
	tenant, original := f.BrokerTenant, (*uuid.UUID)(nil)
	if as.Clone != nil {
		tenant, original = as.Clone.BrokerTenant, &f.BrokerTenant
	}
	return as.Cell, m.runCommand(ctx, func(ctx context.Context, j *job) error {
		if err := copyFromFile(ctx, j, from, f, &as); err != nil {
			return err
		}
		return m.checkTenant(ctx, &as) // someone may have signed up under its name meanwhile
	}, `SELECT queengate.start_import($1, $2, $3, $4, $5, $6, $7, $8)`, as.Tenant, as.Cluster, as.Plan, as.Cell, tenant, as.BytesPerSec, f.Bytes, original)
}

// checkTenant keeps a file from choosing who owns its cluster and pays for it.
func (m *Mover) checkTenant(ctx context.Context, as *Import) error {
	if !as.NewTenant {
		return nil
	}
	var exists bool
	err := pg.Wrap(m.Pool).QueryRow(ctx, `SELECT EXISTS (SELECT FROM queengate.tenants WHERE slug = $1::text)`, as.Tenant).Scan(&exists)
	if err == nil && exists {
		return fmt.Errorf("the file names the tenant %q, which exists; pass --tenant to add the cluster to that tenant or another", as.Tenant)
	}
	return err
}

func copyFromFile(ctx context.Context, j *job, from io.Reader, f *File, as *Import) error {
	target, err := j.openCell(ctx, j.Target)
	if err != nil {
		return err
	}
	defer target.Close()
	s, err := target.survey(ctx)
	if err != nil {
		return err
	}
	var keys []string
	if f.Manifest.Encrypted {
		keys = f.KeyIDs
	}
	if err := s.checkTarget(keys, f.Manifest.Encrypted); err != nil {
		return err
	}
	if err := target.receive(ctx); err != nil {
		return err
	}
	to, throttle := &receiver{target: target}, j.limiter()
	again, err := readFile(from, func(c *movewire.Chunk) error {
		if err := throttle(ctx, c); err != nil {
			return err
		}
		j.copied.Add(int64(c.Bytes))
		if as.Clone != nil {
			keep, err := as.Clone.Rewrite(c, func(envelopes []movewire.Envelope) error {
				return as.Clone.reencrypt(ctx, target, f.BrokerTenant, envelopes, s.chunkBytes())
			})
			if err != nil || !keep {
				return err
			}
		}
		return c.Split(s.chunkBytes(), func(part *movewire.Chunk) error { return to.write(ctx, part) })
	})
	if err != nil {
		return err
	}
	if !bytes.Equal(again.digest, f.digest) {
		return errors.New("the file changed during the import")
	}
	// The cell derives the highest id and the retained bytes from the rows.
	manifest := &movewire.Manifest{LastID: maxImportedID, KVVersion: f.Manifest.KVVersion}
	if as.HighIDs {
		manifest.LastID = maxHighID
	}
	return to.finish(ctx, manifest)
}

// ExceededLimits returns a line for each limit of the plan that the data of a broker tenant exceeds.
func (m *Mover) ExceededLimits(ctx context.Context, slug string, tenant uuid.UUID, plan string) (lines []string, _ error) {
	var limits map[string]any
	if err := pg.Wrap(m.Pool).QueryRow(ctx, `SELECT to_jsonb(p) FROM queengate.plans p WHERE code = $1`, plan).Scan(&limits); err != nil {
		return nil, err
	}
	c, err := m.openCell(ctx, slug, tenant)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	body, err := c.Brokers[0].Call(ctx, tenant, http.MethodPost, "/internal/v1/tenants/usage", fmt.Appendf(nil, `{"tenants":[%q],"levels":true}`, tenant))
	if err != nil {
		return nil, err
	}
	var answer wire.LevelsAnswer
	if err := json.Unmarshal(body, &answer); err != nil {
		return nil, err
	}
	levels := answer.Levels[tenant]
	for _, d := range plans.Definitions() {
		limit, limited := limits[d.Column].(float64)
		if limited && float64(levels[d.Name]) > limit {
			lines = append(lines, fmt.Sprintf("%s is %.0f, but the cluster has %d %s", d.Column, limit, levels[d.Name], d.Unit))
		}
		if n := levels[wire.LevelUnbounded]; limited && d.Name == plans.LimitRetention && n > 0 {
			lines = append(lines, fmt.Sprintf("%s is %.0f, but %d queues have no retention", d.Column, limit, n))
		}
	}
	return lines, nil
}
