package manifest

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/cmd/queenctl/internal/limittext"
	"github.com/queengate/queengate/wire"
)

// planSpec describes a plan completely: a field that is left out has its default.
type planSpec struct {
	Code               string          `yaml:"code" json:"code"`
	Name               string          `yaml:"name,omitempty" json:"name,omitempty"`
	CellClass          string          `yaml:"cell_class,omitempty" json:"cell_class,omitempty"`
	Active             *bool           `yaml:"active,omitempty" json:"active,omitempty"`
	UnboundedRetention string          `yaml:"unbounded_retention,omitempty" json:"unbounded_retention,omitempty"`
	MonthlyBasis       string          `yaml:"monthly_basis,omitempty" json:"monthly_basis,omitempty"`
	Limits             planLimits      `yaml:"limits,omitempty" json:"limits,omitempty"`
	Features           map[string]bool `yaml:"features,omitempty" json:"features,omitempty"`
	Modes              wire.Modes      `yaml:"modes,omitempty" json:"modes,omitempty"`
	Price              planPrice       `yaml:"price,omitempty" json:"price,omitzero"`
	SelfService        bool            `yaml:"self_service,omitempty" json:"self_service,omitempty"`

	at           source
	namedInPrice []string // the fields of the price that the file has, even with a value of zero
}

func specOf(p wire.Plan) planSpec {
	return planSpec{
		Code: p.Code, Name: p.Name, CellClass: p.CellClass, Active: &p.Active, UnboundedRetention: p.UnboundedRetention,
		MonthlyBasis: p.MonthlyBasis, Limits: planLimits(p.Limits), Features: p.Features, Modes: p.Modes,
		Price: planPrice(*cmp.Or(p.Price, &wire.Price{})), SelfService: p.SelfService,
	}
}

// withoutDefaults is the inverse of what addPlans fills in. It also drops unknown features, which have no effect.
func (s planSpec) withoutDefaults() planSpec {
	for field, standard := range s.defaults() {
		if *field == standard {
			*field = ""
		}
	}
	if *s.Active {
		s.Active = nil
	}
	s.Limits, s.Features, s.Modes = maps.Clone(s.Limits), knownFeatures(s.Features), maps.Clone(s.Modes)
	maps.DeleteFunc(s.Limits, func(_ string, value *float64) bool { return value == nil })
	maps.DeleteFunc(s.Modes, func(_, mode string) bool { return mode == "enforce" })
	return s
}

func (s *planSpec) defaults() map[*string]string {
	return map[*string]string{&s.Name: s.Code, &s.CellClass: "shared", &s.UnboundedRetention: "allow", &s.MonthlyBasis: "push"}
}

func knownFeatures(features map[string]bool) map[string]bool {
	features = maps.Clone(features)
	maps.DeleteFunc(features, func(name string, on bool) bool {
		return !on || !slices.Contains(wire.PlanFeatures(), wire.Feature(name))
	})
	return features
}

// planLimits are limits written with units.
type planLimits wire.Limits

func (l planLimits) MarshalYAML() (any, error) {
	values := map[string]*yaml.Node{}
	for name, value := range l {
		values[name] = &yaml.Node{Kind: yaml.ScalarNode, Value: limittext.Format(name, value)}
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
		value, err := limittext.Parse(name, cmp.Or(n.Alias, &n).Value)
		if err != nil {
			return fmt.Errorf("line %d: %w", n.Line, err)
		}
		(*l)[name] = value
	}
	return nil
}

// addPlans checks the plans that were decoded from a list, and fills in their defaults.
func (f *File) addPlans(in source, list *yaml.Node, specs []planSpec) error {
	if list.IsZero() {
		return nil
	}
	file := in.file
	var written []struct{ Price map[string]yaml.Node }
	if err := cmp.Or(rejectEmptyValues(&yaml.Node{Content: []*yaml.Node{resolve(list)}}, "plans"), list.Decode(&written)); err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	for i, s := range specs {
		s.at = in.child(resolve(list).Content[i], "plan "+s.Code)
		if s.Code == "" {
			return fmt.Errorf("%s: line %d: plan number %d has no code", file, s.at.node.Line, i+1)
		}
		s.namedInPrice = slices.Collect(maps.Keys(written[i].Price))
		s.Active = cmp.Or(s.Active, new(true))
		for field, standard := range s.defaults() {
			*field = cmp.Or(*field, standard)
		}
		if err := cmp.Or(f.define([4]string{"plan", "", s.Code}, s.at), s.checkKeywords()); err != nil {
			return err
		}
		f.plans = append(f.plans, s)
	}
	return nil
}

// AddPlans is Add for the plans commands. The file may have only plans, and they replace those of earlier files with the same
// codes, which it returns.
func (f *File) AddPlans(name string, text []byte) (replaced []string, _ error) {
	var added File
	if err := added.Add(name, text); err != nil {
		return nil, err
	}
	if added.exact {
		return nil, fmt.Errorf("%s is exact: use 'queenctl diff' and 'queenctl apply'", name)
	}
	if len(added.tenants)+len(added.clusters) > 0 {
		return nil, fmt.Errorf("%s has more than plans: use 'queenctl diff' and 'queenctl apply'", name)
	}
	for _, s := range added.plans {
		if i := slices.IndexFunc(f.plans, func(earlier planSpec) bool { return earlier.Code == s.Code }); i >= 0 {
			f.plans[i], replaced = s, append(replaced, s.Code)
		} else {
			f.plans = append(f.plans, s)
		}
	}
	return replaced, nil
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
		case name == "limits": // limittext.Parse has checked them, and null means "not set"
		default:
			if err := rejectEmptyValues(child, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkKeywords applies the rules that package wire declares, so that diff finds a typo and apply does not stop halfway.
func (s planSpec) checkKeywords() (first error) {
	check := func(field, value string, read func(string) (string, error)) {
		if _, err := read(value); err != nil && first == nil {
			first = s.at.errorf(field, "%w", err)
		}
	}
	check("code", s.Code, patternOf[wire.PlanCreate]("Code"))
	check("cell_class", s.CellClass, enumOf[wire.PlanCreate]("CellClass"))
	check("unbounded_retention", s.UnboundedRetention, enumOf[wire.PlanCreate]("UnboundedRetention"))
	check("monthly_basis", s.MonthlyBasis, enumOf[wire.PlanCreate]("MonthlyBasis"))
	for name, mode := range s.Modes {
		check("modes."+name, mode, parseMode)
	}
	return first
}

// replacing returns the patch that turns the current limits into the wanted ones. The server merges limits by name.
func replacing[L ~map[string]*float64](current, wanted L) wire.Limits {
	patch := wire.Limits{}
	for name := range current {
		patch[name] = nil
	}
	maps.Copy(patch, wanted)
	return patch
}

// patch returns the request that turns the current plan into s.
func (s planSpec) patch(current planSpec) wire.PlanPatch {
	p := wire.PlanPatch{
		Name: &s.Name, CellClass: &s.CellClass, Active: s.Active, UnboundedRetention: &s.UnboundedRetention, MonthlyBasis: &s.MonthlyBasis,
		Limits: replacing(current.Limits, s.Limits), Features: map[string]bool{}, Modes: wire.Modes{},
		Price: new(wire.Price(s.Price)), SelfService: &s.SelfService,
	}
	maps.Copy(p.Features, s.Features)
	maps.Copy(p.Modes, s.Modes)
	for i, text := range s.Price.texts() { // the server keeps a field that is left out
		p.ReplacePrice = p.ReplacePrice || s.Price.Currency != "" && text == "" && current.Price.texts()[i] != ""
	}
	return p
}

// FieldChange is one difference between the server and a file. From is empty for a new object.
type FieldChange struct {
	Field string `json:"field"`
	From  string `json:"from,omitempty"`
	To    string `json:"to"`

	from, to any // not set for a plan
}

// changesFrom compares values, not spellings: 1024KiB equals 1MiB, and an absent mode equals enforce.
func (s planSpec) changesFrom(old planSpec) (changes []FieldChange) {
	compare := func(field, from, to string) {
		if from == to {
			return
		}
		if old.Code == "" {
			from = ""
		}
		changes = append(changes, FieldChange{Field: field, From: from, To: to})
	}
	compare("name", old.Name, s.Name)
	compare("cell_class", old.CellClass, s.CellClass)
	compare("active", format(old.Active), format(s.Active))
	compare("unbounded_retention", old.UnboundedRetention, s.UnboundedRetention)
	compare("monthly_basis", old.MonthlyBasis, s.MonthlyBasis)
	compare("self_service", format(old.SelfService), format(s.SelfService))
	for i, name := range priceFields {
		compare("price."+name, cmp.Or(old.Price.texts()[i], "none"), cmp.Or(s.Price.texts()[i], "none"))
	}
	for _, name := range keysOfBoth(old.Limits, s.Limits) {
		compare("limits."+name, limittext.Format(name, old.Limits[name]), limittext.Format(name, s.Limits[name]))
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
