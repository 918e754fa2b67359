package billing

import (
	"cmp"
	"math/big"
	"slices"

	"github.com/google/uuid"

	"github.com/queengate/queengate/controlplane/billing/money"
	"github.com/queengate/queengate/wire"
)

const (
	kindFee      = "fee"
	kindMessages = "messages"
	kindStorage  = "storage"
)

// kinds are in the order of a period's lines.
var kinds = []string{kindFee, kindMessages, kindStorage}

// terms returns a price's unit price for one kind of line, and the quantity that it includes in a whole month.
func terms(p wire.Price, kind string) (unitPrice string, included int64) {
	switch kind {
	case kindMessages:
		return p.PerMillionMessages, p.IncludedMessages
	case kindStorage:
		return p.PerGiBMonth, p.IncludedBytes
	}
	return p.MonthlyFee, 0
}

// pool is one cluster's charges of one kind and currency in a month. Its lines share the included quantity.
type pool struct {
	currency string
	included int64
	lines    []wire.StatementLine // oldest first
}

// pools returns the charges of periods, without amounts yet. The periods of each cluster must be in order.
func (m month) pools(periods []period) (pools []pool) {
	byCluster := map[uuid.UUID][]period{}
	for _, p := range periods {
		byCluster[p.ClusterID] = append(byCluster[p.ClusterID], p)
	}
	for _, periods := range byCluster {
		pools = append(pools, m.clusterPools(periods)...)
	}
	return pools
}

func (m month) clusterPools(periods []period) (pools []pool) {
	ignoreUndoneChanges(periods)
	lines := map[[2]string][]wire.StatementLine{}
	for _, p := range periods {
		for _, line := range m.lines(p) {
			key := [2]string{p.Price.Currency, line.Kind}
			lines[key] = append(lines[key], line)
		}
	}
	for key, lines := range lines {
		pools = append(pools, pool{currency: key[0], included: m.included(periods, key[0], key[1]), lines: lines})
	}
	return pools
}

// ignoreUndoneChanges gives periods of no length the plan and price that the cluster had both before and after them. Usage
// that was saved in that second then costs what it would have cost without the change.
func ignoreUndoneChanges(periods []period) {
	for i, p := range periods {
		for before := i - 2; before >= 0 && periods[before+1].seconds() == 0; before-- {
			if periods[before].Plan == p.Plan && periods[before].Price == p.Price {
				for j := before + 1; j < i; j++ {
					periods[j].Plan, periods[j].Price = p.Plan, p.Price
				}
				break
			}
		}
	}
}

// lines returns a period's quantities. In a month that is under way, the fee has accrued until now.
func (m month) lines(p period) (lines []wire.StatementLine) {
	if p.Price.Currency == "" || p.seconds() == 0 && p.Messages == 0 {
		return nil
	}
	add := func(kind string, quantity, per int64) {
		if unitPrice, included := terms(p.Price, kind); kind == kindFee || unitPrice != "" || included > 0 {
			lines = append(lines, wire.StatementLine{
				Kind: kind, Cluster: p.Cluster, ClusterID: p.ClusterID, Plan: p.Plan, PeriodID: p.ID, From: p.From.UTC(), To: p.To.UTC(),
				Quantity: quantity, UnitPrice: cmp.Or(unitPrice, "0"), Per: per, Pooled: true,
			})
		}
	}
	add(kindFee, min(p.seconds(), seconds(p.From, m.Now)), m.seconds())
	add(kindMessages, p.Messages, 1e6)
	add(kindStorage, p.ByteMonths, 1<<30)
	return lines
}

// included adds up the shares of one cluster's periods, and rounds up once. The current period counts until the month ends,
// so that usage is not charged early only to be refunded later.
func (m month) included(periods []period, currency, kind string) int64 {
	sum, plan, previous := big.NewInt(m.seconds()-1), "", int64(0)
	for _, p := range periods {
		if p.seconds() == 0 {
			continue
		}
		unitPrice, monthly := terms(p.Price, kind)
		if p.Price.Currency != currency {
			monthly = 0
		}
		// A plan that stops charging keeps its share. Otherwise removing a price would turn earlier usage into overage.
		if unitPrice == "" && p.Plan == plan {
			monthly = max(monthly, previous)
		}
		sum.Add(sum, new(big.Int).Mul(big.NewInt(monthly), big.NewInt(p.seconds())))
		plan, previous = p.Plan, monthly
	}
	return sum.Quo(sum, big.NewInt(m.seconds())).Int64()
}

// price sets each line's included quantity and amount, and returns the tally of the amounts.
//
// The highest unit price is covered first. That gives the lowest possible total, so a lower price or a larger pool cannot
// raise it. The last line also shows what is left unused.
func (p pool) price() *money.Tally {
	order := make([]*wire.StatementLine, len(p.lines))
	for i := range p.lines {
		order[i] = &p.lines[i]
	}
	slices.SortStableFunc(order, func(a, b *wire.StatementLine) int { return money.Compare(b.UnitPrice, a.UnitPrice) })
	left := p.included
	for _, line := range order {
		line.Included = min(left, line.Quantity)
		left -= line.Included
	}
	tally := &money.Tally{Currency: p.currency}
	for i, line := range p.lines {
		p.lines[i].Amount = tally.Charge(line.Quantity-line.Included, line.UnitPrice, line.Per)
	}
	p.lines[len(p.lines)-1].Included += left
	return tally
}
