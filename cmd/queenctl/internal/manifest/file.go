// Package manifest reads the configuration files of queenctl, compares them with a server, and applies the differences.
//
// [File.Add] makes the checks that need no server. [Server.Diff] makes the others and changes nothing. [Apply] then sends one
// request for each object that differs. No state is kept between runs, so an interrupted run is finished by the next one.
// docs/guides/configuration-in-git.md describes the format.
package manifest

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/cmd/queenctl/internal/yamlfile"
)

// File is the content of one or more configuration files. The zero value is empty.
type File struct {
	// OwnCluster returns the slug for the clusters that have none. If it is nil, every cluster needs a slug.
	OwnCluster func() (string, error)

	plans    []planSpec
	tenants  []*tenantSpec
	clusters []*clusterSpec // in the order of the files
	bySlug   map[string]*clusterSpec
	defined  map[[4]string]source // by kind, cluster or tenant, name and public id
	exact    bool                 // some file is exact
	complete completeLists
}

// clusterSpec gathers all entries with one slug, so that an operator's file can set the plan and a team's file list the queues.
type clusterSpec struct {
	*entry                      // the one with the cluster's own settings, if any
	contents map[*kind][]*entry // has the kinds that a file lists, even if the list is empty
	complete completeLists

	blockedQueues []string // the queues that Diff has found it cannot create
}

// completeLists says of each list, such as "queues", whether an object that the files lack counts as drift. If several entries
// describe a list, the highest coverage applies.
type completeLists map[string]coverage

type coverage int

const (
	ownKeys coverage = iota + 1 // an entry that is not exact lacks keys, so only the keys that the caller has created are drift
	omitted                     // an entry lacks the list, so it is empty
	ignored                     // ignore_unlisted names it
	written                     // an entry has it, and does not ignore it
)

func (c completeLists) has(list string) bool { return c[list] == omitted || c[list] == written }

// add records the lists of a document or cluster. field returns nil for a field that it lacks.
func (c *completeLists) add(at source, field func(name string) *yaml.Node, lists ...string) error {
	var names []string
	if n := field(ignoreUnlisted); n != nil {
		var err error
		if names, err = readList(resolve(n), oneOf(lists...)); err != nil {
			return at.errorf(ignoreUnlisted, "%w", err)
		}
	}
	for _, list := range lists {
		var level coverage
		switch {
		case slices.Contains(names, list):
			level = ignored
		case field(list) != nil:
			level = written
		case list == "members": // people also join through the dashboard, so only a written list describes them
		case at.exact, list == "schedules" && field("queues") != nil: // or the revert of a first schedule would go unseen
			level = omitted
		case list == "keys":
			level = ownKeys
		}
		*c = merged(*c, completeLists{list: max(level, (*c)[list])})
	}
	return nil
}

const ignoreUnlisted = "ignore_unlisted"

// contentKinds are the objects that belong to a cluster's tenant.
var contentKinds = []*kind{queueKind, scheduleKind, keyKind, memberKind}

// document is one YAML document. Plans are decoded by the YAML library, and everything else from the nodes.
type document struct {
	Plans []planSpec           `yaml:"plans"`
	Other map[string]yaml.Node `yaml:",inline"`
}

// Add reads a file. Errors begin with its name and the line.
func (f *File) Add(name string, text []byte) error {
	documents, nodes, err := yamlfile.Decode[document](text)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	found, exact := 0, false
	for i, node := range nodes {
		at := source{file: name, node: node, label: "top level"}
		fields, err := readTopLevel(&at)
		if err != nil {
			return err
		}
		if i > 0 && at.exact != exact {
			return at.errorf("", "'exact: true' must be in all documents of a file, or in none")
		}
		exact = at.exact
		if err := f.addDocument(at, fields, documents[i].Plans); err != nil {
			return err
		}
		for _, list := range operatorLists {
			found += len(resolve(new(fields[list])).Content)
		}
	}
	if found == 0 {
		return fmt.Errorf("%s: no plans found, nor tenants or clusters: want a list under 'plans:', 'tenants:' or 'clusters:', as 'queenctl export' writes", name)
	}
	f.exact = f.exact || exact
	return nil
}

var operatorLists = []string{"plans", "tenants", "clusters"}

// readTopLevel returns the fields of a document, and sets at.exact. Fields that begin with x- only hold anchors.
func readTopLevel(at *source) (map[string]yaml.Node, error) {
	fields, err := readMapping(at.node)
	if err != nil {
		return nil, at.wrap("", err)
	}
	maps.DeleteFunc(fields, func(name string, _ yaml.Node) bool { return strings.HasPrefix(name, "x-") })
	if name, err := findUnknown(fields, slices.Concat([]string{"exact", ignoreUnlisted}, operatorLists)); err != nil {
		return nil, at.wrap(name, fmt.Errorf("%w, and names that begin with x- for anchors", err))
	}
	if n, given := fields["exact"]; given {
		exact, err := readBool(resolve(&n))
		if err != nil {
			return nil, at.errorf("exact", "%w", err)
		}
		at.exact = exact.(bool)
	}
	return fields, nil
}

func (f *File) addDocument(at source, fields map[string]yaml.Node, plans []planSpec) error {
	before := len(f.plans) + len(f.tenants)
	hasSettings := false
	err := cmp.Or(
		f.addPlans(at, new(fields["plans"]), plans),
		tenantKind.each(at, new(fields["tenants"]), f.addTenant),
		clusterKind.each(at, new(fields["clusters"]), func(e *entry) error {
			err := f.addCluster(e)
			hasSettings = hasSettings || len(e.values) > 0
			return err
		}),
	)
	field := func(name string) *yaml.Node {
		if n, given := fields[name]; given {
			return &n
		}
		return nil
	}
	complete := &f.complete
	if !at.exact || !hasSettings && len(f.plans)+len(f.tenants) == before {
		complete = new(completeLists) // only an operator's exact file describes the whole service
	}
	return cmp.Or(err, complete.add(at, field, operatorLists...))
}

// define refuses a second definition of an object.
func (f *File) define(id [4]string, at source) error {
	if first, twice := f.defined[id]; twice {
		return at.errorf("", "defined twice; the first is in %s, line %d", first.file, first.node.Line)
	}
	if f.defined == nil {
		f.defined = map[[4]string]source{}
	}
	f.defined[id] = at
	return nil
}

// addCluster leaves only the cluster's own settings in e.
func (f *File) addCluster(e *entry) error {
	if err := f.fillSlug(e); err != nil {
		return err
	}
	c := f.bySlug[e.name]
	if c == nil {
		c = &clusterSpec{entry: e, contents: map[*kind][]*entry{}}
		f.appendCluster(c)
	}
	field := func(name string) *yaml.Node {
		n, _ := e.values[name].(*yaml.Node)
		return n
	}
	if err := c.complete.add(e.source, field, "queues", "schedules", "keys", "members"); err != nil {
		return err
	}
	delete(e.values, ignoreUnlisted)
	for _, k := range contentKinds {
		list := field(k.plural())
		if list == nil {
			continue
		}
		delete(e.values, k.plural())
		items := c.contents[k]
		err := k.each(e.source, list, func(item *entry) error {
			item.cluster, items = e.name, append(items, item)
			return cmp.Or(item.require(), f.define(item.id(), item.source))
		})
		if err != nil {
			return err
		}
		c.contents[k] = items
	}
	if len(e.values) == 0 {
		return nil
	}
	c.entry = e
	return cmp.Or(e.require(), f.define(e.id(), e.source))
}

func (f *File) fillSlug(e *entry) (err error) {
	if e.name != "" {
		return nil
	}
	if f.OwnCluster == nil {
		return e.errorf("slug", "missing; add it, pass --cluster SLUG, or use the cluster's API key instead of an operator key")
	}
	if e.name, err = f.OwnCluster(); err != nil {
		return e.wrap("", err)
	}
	e.label += " " + e.name
	return nil
}

func (f *File) appendCluster(c *clusterSpec) {
	if f.bySlug == nil {
		f.bySlug = map[string]*clusterSpec{}
	}
	f.clusters = append(f.clusters, c)
	f.bySlug[c.name] = c
}

// Select drops everything but the queues, schedules, keys and members of one cluster.
func (f *File) Select(slug string) error {
	c := f.bySlug[slug]
	if c == nil {
		return fmt.Errorf("the configuration has no cluster %q; an entry without a slug fits every cluster", slug)
	}
	c.values = nil
	*f = File{}
	f.appendCluster(c)
	return nil
}

// Skip drops the queues, schedules, keys or members of all clusters.
func (f *File) Skip(list string) error {
	i := slices.IndexFunc(contentKinds, func(k *kind) bool { return k.plural() == list })
	if i < 0 {
		return fmt.Errorf("cannot skip %q: want queues, schedules, keys or members", list)
	}
	for _, c := range f.clusters {
		delete(c.contents, contentKinds[i])
		delete(c.complete, list)
	}
	return nil
}

// beyond returns an object that Select(slug) would drop or shorten, or nil.
func (f *File) beyond(slug string) *source {
	switch {
	case len(f.plans) > 0:
		return &f.plans[0].at
	case len(f.tenants) > 0:
		return &f.tenants[0].source
	}
	for _, c := range f.clusters {
		if c.name != slug || len(c.values) > 0 {
			return &c.source
		}
	}
	return nil
}
