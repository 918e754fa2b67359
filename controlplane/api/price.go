package control

import (
	"cmp"
	"maps"
	"slices"

	"github.com/queengate/queengate/controlplane/billing/money"
	"github.com/queengate/queengate/wire"
)

// priceFields returns the names in the request's price. Decoding cannot tell a field that is zero or null from an absent one.
func (c *call) priceFields() []string {
	price, _ := c.members["price"].(map[string]any)
	return slices.Sorted(maps.Keys(price))
}

// patchedPrice returns the price that a patch leaves, as it is stored: nil for none.
func patchedPrice(c *call, in wire.PlanPatch, old *wire.Price) (*wire.Price, error) {
	if in.Price == nil {
		if in.ReplacePrice {
			return nil, badField("price", "required with replace_price")
		}
		return old, nil
	}
	price := *in.Price
	if named := c.priceFields(); len(named) > 0 && !in.ReplacePrice {
		price = *cmp.Or(old, &wire.Price{})
		for _, name := range named {
			switch name {
			case "currency":
				price.Currency = in.Price.Currency
			case "monthly_fee":
				price.MonthlyFee = in.Price.MonthlyFee
			case "included_messages":
				price.IncludedMessages = in.Price.IncludedMessages
			case "per_million_messages":
				price.PerMillionMessages = in.Price.PerMillionMessages
			case "included_bytes":
				price.IncludedBytes = in.Price.IncludedBytes
			case "per_gib_month":
				price.PerGiBMonth = in.Price.PerGiBMonth
			}
		}
	}
	if price == (wire.Price{}) {
		return nil, nil
	}
	price, field, err := money.Normalize(price)
	if err != nil {
		return nil, badField(joinField("price", field), "%v", err)
	}
	return &price, nil
}

// setOffer applies the price and self_service fields of a patch.
func setOffer(c *call, in wire.PlanPatch, old wire.Plan) error {
	price, err := patchedPrice(c, in, old.Price)
	if err != nil {
		return err
	}
	return c.exec("price", "SELECT queengate.set_plan_offer($1, $2, $3)", old.Code, price, cmp.Or(in.SelfService, &old.SelfService))
}
