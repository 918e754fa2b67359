package refusals

import (
	"context"
	"fmt"
	"strings"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// Advisor adapts the advice of refusals to what their tenants can do now. It serves one request.
type Advisor struct {
	pool        pg.Pool
	signUpPlans []string
	supportURL  string
	upgrades    map[[2]string]string // by cluster and column
}

// NewAdvisor takes the plans that sign-up offers, and where tenants reach the operator, which may be "".
func (l *Log) NewAdvisor(signUpPlans []string, supportURL string) *Advisor {
	return &Advisor{l.pool, signUpPlans, supportURL, map[[2]string]string{}}
}

// selectUpgrade finds the cheapest plan that the cluster $1 can switch to and that has more of the limit $2. $3 is the rate if $2 is
// a burst, which is twice the rate unless it is set.
const selectUpgrade = `SELECT coalesce((
	SELECT p.code FROM queengate.clusters c JOIN queengate.plans own ON own.code = c.plan_code,
		queengate.plans p LEFT JOIN queengate.plan_offers o ON o.plan_code = p.code
	WHERE c.slug = $1 AND p.code <> own.code AND p.active AND queengate.is_self_service(p.code, $4)
		AND coalesce((to_jsonb(p) ->> $2)::float8, 2 * (to_jsonb(p) ->> $3)::float8, 'infinity')
			> coalesce((to_jsonb(own) ->> $2)::float8, 2 * (to_jsonb(own) ->> $3)::float8, 'infinity')
		AND queengate.plan_switch_obstacle(c.id, p.code, $4) IS NULL
	ORDER BY (o.price ->> 'monthly_fee')::numeric NULLS FIRST, p.code LIMIT 1), '')`

// Advise offers a larger plan if the tenant can switch to one, and otherwise adds the support link to advice that names the operator.
func (a *Advisor) Advise(ctx context.Context, r *wire.Refusal) error {
	key := [2]string{r.Cluster, planField(r)}
	upgrade, known := a.upgrades[key]
	if !known && key[1] != "" {
		d, _ := plans.Define(r.Limit.Name)
		if err := a.pool.QueryRow(ctx, selectUpgrade, r.Cluster, key[1], d.Column, a.signUpPlans).Scan(&upgrade); err != nil {
			return fmt.Errorf("look for a larger plan: %w", err)
		}
		a.upgrades[key] = upgrade
	}
	if r.Fix = fix(r, upgrade); a.supportURL != "" && strings.Contains(r.Fix, " operator") {
		r.Fix += " Support: " + a.supportURL
	}
	return nil
}
