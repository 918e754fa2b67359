package billing

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/queengate/queengate/controlplane/billing/money"
	"github.com/queengate/queengate/wire"
)

type lineKey struct {
	month, kind string
	period      int64
}

// ledger holds the quantity and amount that each line has been billed with, adjustments included.
type ledger map[lineKey]wire.StatementLine

// adjustments prices the earlier months that can have received late usage again, and returns what their statements and
// earlier adjustments lack.
func (m month) adjustments(ctx context.Context, db DB) (charges, error) {
	statements, err := query[struct {
		Month, Currency string
		From, To        time.Time
		Lines           []wire.StatementLine
	}](ctx, db, `SELECT month, currency, since, until, lines FROM queengate.statements
		WHERE tenant_id = $1 AND month < $2 AND until >= $3::timestamptz - interval '61 days' ORDER BY month`, m.Tenant, m.Name, m.From)
	if err != nil {
		return nil, err
	}
	billed, unpooled := ledger{}, map[string]bool{}
	var closed []month
	for _, s := range statements {
		if len(closed) == 0 || closed[len(closed)-1].Name != s.Month {
			closed = append(closed, month{Tenant: m.Tenant, Name: s.Month, From: s.From, To: s.To, Now: s.To})
		}
		for _, line := range s.Lines {
			if line.Adjusts == "" && !line.Pooled {
				unpooled[s.Month] = true
			}
			key := lineKey{cmp.Or(line.Adjusts, s.Month), line.Kind, line.PeriodID}
			line.Quantity, line.Amount = line.Quantity+billed[key].Quantity, money.Add(s.Currency, line.Amount, billed[key].Amount)
			billed[key] = line
		}
	}
	late := charges{}
	for _, earlier := range closed {
		// Storage is measured as it was for the statement, or the difference between the methods would pass for late usage.
		periods, err := earlier.periods(ctx, db, !unpooled[earlier.Name])
		if err != nil {
			return nil, err
		}
		for _, p := range earlier.pools(periods) {
			if lines := billed.adjust(earlier.Name, p); len(lines) > 0 {
				late[p.currency] = append(late[p.currency], lines...)
			}
		}
	}
	late.sort()
	return late, nil
}

// adjust returns the differences between a pool with today's quantities and with the billed ones. Their amounts bring the
// billed total up to today's. They are zero while the billed total is higher, as it can be on a statement without pooling.
func (l ledger) adjust(month string, now pool) (lines []wire.StatementLine) {
	before, paid := now, ""
	before.lines = slices.Clone(now.lines)
	for i, line := range now.lines {
		old := l[lineKey{month, line.Kind, line.PeriodID}]
		before.lines[i].Quantity, paid = old.Quantity, money.Add(now.currency, paid, old.Amount)
		now.lines[i].Quantity = max(line.Quantity, old.Quantity) // a restore can lose usage
	}
	tally := before.price()
	tally.Billed = paid
	now.price()
	for i, line := range now.lines {
		old := before.lines[i]
		covered := min(line.Included, line.Quantity) - min(old.Included, old.Quantity)
		if line.Quantity == old.Quantity && covered == 0 {
			continue
		}
		line.Adjusts, line.Quantity, line.Included = month, line.Quantity-old.Quantity, covered
		line.Amount = tally.Charge(line.Quantity-line.Included, line.UnitPrice, line.Per)
		lines = append(lines, line)
	}
	return lines
}
