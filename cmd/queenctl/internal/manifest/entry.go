package manifest

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/client/control"
)

// source is the place of an object in a file.
type source struct {
	file  string
	node  *yaml.Node
	label string // such as "queue mail"
	exact bool   // the file has exact: true, so it may reset the values that it omits
}

// child returns the place of an object within s.
func (s source) child(node *yaml.Node, label string) source {
	s.node, s.label = node, label
	return s
}

// errorf returns an error about a field, such as limits.max_queues, or with "" about the whole object.
func (s source) errorf(field, format string, args ...any) error {
	if field == "" {
		return s.wrap("", fmt.Errorf(format, args...))
	}
	return s.wrap(field, fmt.Errorf("%s: %w", field, fmt.Errorf(format, args...)))
}

// wrap puts the line of a field before an error, if any. The admin API's errors bring their own field.
func (s source) wrap(field string, err error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*control.Error](err); ok {
		field = cmp.Or(field, e.Field)
	}
	return fmt.Errorf("%s: line %d: %s: %w", s.file, s.line(field), s.label, err)
}

// line follows the path of a field as far as the file has it.
func (s source) line(field string) int {
	n, line := resolve(s.node), s.node.Line
	field, _, _ = strings.Cut(field, "[")
	for name := range strings.SplitSeq(field, ".") {
		for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
			if key := n.Content[i]; key.Value == name {
				n, line = resolve(n.Content[i+1]), key.Line
				break
			}
		}
	}
	return line
}

func resolve(n *yaml.Node) *yaml.Node { return cmp.Or(n.Alias, n) }

// kind describes a type of object other than a plan.
type kind struct {
	name   string
	id     field   // holds the object's name; zero for an object that is known by its position in a list
	fields []field // in the order in which they are printed

	required []string // the fields that have no default
}

type field struct {
	name string
	read reader
}

func (k *kind) plural() string { return k.name + "s" }

// allFields returns the id, if the kind has one, and the other fields.
func (k *kind) allFields() []field {
	if k.id.name == "" {
		return k.fields
	}
	return slices.Concat([]field{k.id}, k.fields)
}

// entry is an object in a file.
type entry struct {
	source
	kind          *kind
	cluster, name string // cluster is set for contentKinds
	values        values // only the fields that the file has
}

func (e *entry) id() [4]string {
	return [4]string{e.kind.name, e.cluster, e.name, e.values.text("public_id")}
}

// each reads a list of objects, which may be absent.
func (k *kind) each(in source, list *yaml.Node, add func(*entry) error) error {
	if !list.IsZero() && resolve(list).Kind != yaml.SequenceNode {
		example := cmp.Or(k.id.name, "claim") // rules and conditions have no id
		return in.child(list, k.plural()).errorf("", "want a list whose entries begin with '- %s:'", example)
	}
	for _, node := range resolve(list).Content {
		e := &entry{source: in.child(node, k.name), kind: k, values: values{}}
		if err := e.read(); err != nil {
			return err
		}
		if err := add(e); err != nil {
			return err
		}
	}
	return nil
}

func (e *entry) read() error {
	k := e.kind
	nodes, err := readMapping(e.node)
	if err != nil {
		return e.wrap("", err)
	}
	var known []string
	for _, f := range k.allFields() {
		known = append(known, f.name)
		n, given := nodes[f.name]
		if !given {
			continue
		}
		value, err := f.read(resolve(&n))
		switch {
		case err != nil:
			return e.errorf(f.name, "%w", err)
		case f.name == k.id.name:
			e.name = value.(string)
			e.label += " " + e.name
		default:
			e.values[f.name] = value
		}
	}
	if name, err := findUnknown(nodes, known); err != nil {
		return e.wrap(name, err)
	}
	if e.name == "" && k.id.name != "" && k != clusterKind { // see File.OwnCluster
		return e.errorf(k.id.name, "missing")
	}
	return nil
}

func findUnknown[V any](given map[string]V, known []string) (name string, _ error) {
	for _, name := range slices.Sorted(maps.Keys(given)) {
		if !slices.Contains(known, name) {
			return name, fmt.Errorf("unknown field %q; the fields are %s", name, strings.Join(known, ", "))
		}
	}
	return "", nil
}

// require checks that an entry has the fields that have no default.
func (e *entry) require() error {
	for _, name := range e.kind.required {
		if e.values[name] == nil {
			return e.errorf("", "needs the field %s", name)
		}
	}
	return nil
}

// compare returns the change from the current values, which are nil for a new object, or nil if there is none. changed has
// the values to send.
func (e *entry) compare(current values) (_ *Change, changed values) {
	c := &Change{Kind: e.kind.name, Cluster: e.cluster, Name: e.name, New: current == nil, at: e.source}
	changed = values{}
	for _, f := range e.kind.fields {
		if wanted, given := e.values[f.name]; given && format(wanted) != format(current[f.name]) {
			c.Fields = append(c.Fields, FieldChange{f.name, format(current[f.name]), format(wanted), current[f.name], wanted})
			changed[f.name] = wanted
		}
	}
	if !c.New && len(changed) == 0 {
		return nil, nil
	}
	return c, changed
}
