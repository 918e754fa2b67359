package manifest

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/controlplane/billing/money"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

// planPrice is a price whose included amounts are written with units.
type planPrice wire.Price

var priceFields = []string{"currency", "monthly_fee", "included_messages", "per_million_messages", "included_bytes", "per_gib_month"}

// texts returns the values of priceFields, with "" for those that are not set.
func (p planPrice) texts() []string {
	var messages, bytes string
	if p.IncludedMessages != 0 {
		messages = strconv.FormatInt(p.IncludedMessages, 10)
	}
	if p.IncludedBytes != 0 {
		bytes = parse.FormatBytes(p.IncludedBytes)
	}
	return []string{p.Currency, p.MonthlyFee, messages, p.PerMillionMessages, bytes, p.PerGiBMonth}
}

func (p planPrice) MarshalYAML() (any, error) {
	node := &yaml.Node{Kind: yaml.MappingNode}
	for i, text := range p.texts() {
		if text != "" {
			node.Content = append(node.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: priceFields[i]}, &yaml.Node{Kind: yaml.ScalarNode, Value: text})
		}
	}
	return node, nil
}

// UnmarshalYAML parses the text as written, since YAML's own rules would read an amount as a binary fraction.
func (p *planPrice) UnmarshalYAML(node *yaml.Node) (err error) {
	var values map[string]yaml.Node
	if node.Kind != yaml.MappingNode {
		return fmt.Errorf("line %d: price: want fields such as currency and monthly_fee", node.Line)
	}
	if err := node.Decode(&values); err != nil {
		return err
	}
	amounts := map[string]*string{
		"currency": &p.Currency, "monthly_fee": &p.MonthlyFee, "per_million_messages": &p.PerMillionMessages, "per_gib_month": &p.PerGiBMonth,
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		n := values[name]
		switch value := cmp.Or(n.Alias, &n); {
		case !slices.Contains(priceFields, name):
			err = fmt.Errorf("unknown field; the fields are %s", strings.Join(priceFields, ", "))
		case value.Kind != yaml.ScalarNode:
			err = errors.New("want one value, not a list or a map")
		case name == "included_messages":
			p.IncludedMessages, err = parse.Count(value.Value)
		case name == "included_bytes":
			p.IncludedBytes, err = parse.Bytes(value.Value)
		default:
			*amounts[name] = value.Value
		}
		if err != nil {
			return fmt.Errorf("line %d: price.%s: %w", n.Line, name, err)
		}
	}
	price, field, err := money.Normalize(wire.Price(*p))
	if err != nil {
		return fmt.Errorf("line %d: price.%s: %w", cmp.Or(values[field].Line, node.Line), field, err)
	}
	*p = planPrice(price)
	return nil
}
