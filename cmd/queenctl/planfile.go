package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/wire"
)

// planFile is the document that `plans export` writes and `plans apply` reads.
type planFile struct {
	Plans []planSpec `yaml:"plans" json:"plans"`
}

// planSpec describes a plan completely: a field that is left out has its default.
type planSpec struct {
	Code               string          `yaml:"code" json:"code"`
	Name               string          `yaml:"name" json:"name"`
	CellClass          string          `yaml:"cell_class" json:"cell_class"`
	Active             *bool           `yaml:"active" json:"active"`
	UnboundedRetention string          `yaml:"unbounded_retention" json:"unbounded_retention"`
	MonthlyBasis       string          `yaml:"monthly_basis" json:"monthly_basis"`
	Limits             planLimits      `yaml:"limits" json:"limits"`
	Features           map[string]bool `yaml:"features,omitempty" json:"features,omitempty"`
	Modes              wire.Modes      `yaml:"modes,omitempty" json:"modes,omitempty"`
	Price              planPrice       `yaml:"price,omitempty" json:"price,omitzero"`
	SelfService        bool            `yaml:"self_service,omitempty" json:"self_service,omitempty"`

	namedInPrice []string // the fields of the price that the file has, even with a value of zero
}

func specOf(p wire.Plan) planSpec {
	return planSpec{
		Code: p.Code, Name: p.Name, CellClass: p.CellClass, Active: &p.Active, UnboundedRetention: p.UnboundedRetention,
		MonthlyBasis: p.MonthlyBasis, Limits: planLimits(p.Limits), Features: p.Features, Modes: p.Modes,
		Price: planPrice(*cmp.Or(p.Price, &wire.Price{})), SelfService: p.SelfService,
	}
}

// planLimits are limits written with units.
type planLimits wire.Limits

func (l planLimits) MarshalYAML() (any, error) {
	values := map[string]*yaml.Node{}
	for name, value := range l {
		values[name] = &yaml.Node{Kind: yaml.ScalarNode, Value: formatLimit(name, value)}
	}
	return values, nil
}

// UnmarshalYAML parses the text as written, since YAML's own rules would read 010 as 8 and a forgotten value as null.
func (l *planLimits) UnmarshalYAML(node *yaml.Node) error {
	var values map[string]yaml.Node
	if err := node.Decode(&values); err != nil {
		return err
	}
	*l = planLimits{}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		n := values[name]
		value, err := parseLimit(name, cmp.Or(n.Alias, &n).Value)
		if err != nil {
			return fmt.Errorf("line %d: %w", n.Line, err)
		}
		(*l)[name] = value
	}
	return nil
}

// parsePlans reads one or more plan documents and fills in the defaults.
func parsePlans(text []byte) ([]planSpec, error) {
	documents, err := decodeYAML[planFile](text)
	if err != nil {
		return nil, err
	}
	namedInPrice := map[string][]string{}
	for dec, n := yaml.NewDecoder(bytes.NewReader(text)), new(yaml.Node); dec.Decode(n) == nil; { // decodeYAML has checked the syntax
		if err := rejectEmptyValues(n.Content[0], ""); err != nil {
			return nil, err
		}
		var names struct {
			Plans []struct {
				Code  string
				Price map[string]yaml.Node
			}
		}
		if err := n.Decode(&names); err != nil {
			return nil, err
		}
		for _, p := range names.Plans {
			namedInPrice[p.Code] = slices.Collect(maps.Keys(p.Price))
		}
	}
	var specs []planSpec
	for _, document := range documents {
		for _, s := range document.Plans {
			if s.Code == "" {
				return nil, fmt.Errorf("plan number %d has no code", len(specs)+1)
			}
			if slices.ContainsFunc(specs, func(earlier planSpec) bool { return earlier.Code == s.Code }) {
				return nil, fmt.Errorf("plan %s is defined twice", s.Code)
			}
			s.namedInPrice = namedInPrice[s.Code]
			s.Name = cmp.Or(s.Name, s.Code)
			s.CellClass = cmp.Or(s.CellClass, "shared")
			s.Active = cmp.Or(s.Active, new(true))
			s.UnboundedRetention = cmp.Or(s.UnboundedRetention, "allow")
			s.MonthlyBasis = cmp.Or(s.MonthlyBasis, "push")
			if err := s.checkKeywords(); err != nil {
				return nil, fmt.Errorf("plan %s: %w", s.Code, err)
			}
			specs = append(specs, s)
		}
	}
	if len(specs) == 0 {
		return nil, errors.New("no plans found: want a list under 'plans:', as 'queenctl plans export' writes")
	}
	return specs, nil
}

// rejectEmptyValues refuses a setting without a value, which would silently get its default. key is the one that holds n.
func rejectEmptyValues(n *yaml.Node, key string) error {
	for i, child := range n.Content {
		name := key
		if n.Kind == yaml.MappingNode {
			if i%2 == 0 {
				continue
			}
			name = n.Content[i-1].Value
		}
		value := cmp.Or(child.Alias, child)
		switch {
		case value.Kind == yaml.ScalarNode && (value.Tag == "!!null" || strings.TrimSpace(value.Value) == ""):
			return fmt.Errorf("line %d: %s has no value: give it one, or remove the line to get the default", child.Line, name)
		case name == "limits": // parseLimit has checked them, and null means "not set"
		default:
			if err := rejectEmptyValues(child, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkKeywords applies the rules that package wire declares, so that diff finds a typo and apply does not stop halfway.
func (s planSpec) checkKeywords() (err error) {
	rule := func(field, name string) string {
		f, _ := reflect.TypeFor[wire.PlanCreate]().FieldByName(field)
		return f.Tag.Get(name)
	}
	if !regexp.MustCompile(rule("Code", "pattern")).MatchString(s.Code) {
		return fmt.Errorf("code: want %s", rule("Code", "patternDescription"))
	}
	check := func(field, value, allowed string) {
		if words := strings.Split(allowed, ","); !slices.Contains(words, value) {
			err = fmt.Errorf("%s: %q is not one of %s", field, value, strings.Join(words, ", "))
		}
	}
	check("cell_class", s.CellClass, rule("CellClass", "enum"))
	check("unbounded_retention", s.UnboundedRetention, rule("UnboundedRetention", "enum"))
	check("monthly_basis", s.MonthlyBasis, rule("MonthlyBasis", "enum"))
	for name, mode := range s.Modes {
		check("modes."+name, mode, "enforce,shadow,off")
	}
	return err
}

// patch returns the request that turns the current plan into s.
func (s planSpec) patch(current planSpec) wire.PlanPatch {
	p := wire.PlanPatch{
		Name: &s.Name, CellClass: &s.CellClass, Active: s.Active, UnboundedRetention: &s.UnboundedRetention, MonthlyBasis: &s.MonthlyBasis,
		Limits: wire.Limits{}, Features: map[string]bool{}, Modes: wire.Modes{},
	}
	for name := range current.Limits {
		p.Limits[name] = nil
	}
	maps.Copy(p.Limits, s.Limits)
	maps.Copy(p.Features, s.Features)
	maps.Copy(p.Modes, s.Modes)
	// Only what changes is sent, since older gateways refuse fields that they do not know.
	if s.Price != current.Price {
		p.Price = new(wire.Price(s.Price))
		for i, text := range s.Price.texts() { // the server keeps a field that is left out
			p.ReplacePrice = p.ReplacePrice || s.Price.Currency != "" && text == "" && current.Price.texts()[i] != ""
		}
	}
	if s.SelfService != current.SelfService {
		p.SelfService = &s.SelfService
	}
	return p
}

// fieldChange is one difference between two plans. From is empty for a new plan.
type fieldChange struct {
	Field string `json:"field"`
	From  string `json:"from,omitempty"`
	To    string `json:"to"`
}

// changesFrom compares values, not spellings: 1024KiB equals 1MiB, and an absent mode equals enforce.
func (s planSpec) changesFrom(old planSpec) (changes []fieldChange) {
	compare := func(field, from, to string) {
		if from == to {
			return
		}
		if old.Code == "" {
			from = ""
		}
		changes = append(changes, fieldChange{field, from, to})
	}
	compare("name", old.Name, s.Name)
	compare("cell_class", old.CellClass, s.CellClass)
	compare("active", cell(old.Active), cell(s.Active))
	compare("unbounded_retention", old.UnboundedRetention, s.UnboundedRetention)
	compare("monthly_basis", old.MonthlyBasis, s.MonthlyBasis)
	compare("self_service", cell(old.SelfService), cell(s.SelfService))
	for i, name := range priceFields {
		compare("price."+name, cmp.Or(old.Price.texts()[i], "none"), cmp.Or(s.Price.texts()[i], "none"))
	}
	for _, name := range keysOfBoth(old.Limits, s.Limits) {
		compare("limits."+name, formatLimit(name, old.Limits[name]), formatLimit(name, s.Limits[name]))
	}
	for _, name := range keysOfBoth(old.Features, s.Features) {
		compare("features."+name, strconv.FormatBool(old.Features[name]), strconv.FormatBool(s.Features[name]))
	}
	for _, name := range keysOfBoth(old.Modes, s.Modes) {
		compare("modes."+name, cmp.Or(old.Modes[name], "enforce"), cmp.Or(s.Modes[name], "enforce"))
	}
	return changes
}

func keysOfBoth[M ~map[string]V, V any](a, b M) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	return slices.Compact(keys)
}
