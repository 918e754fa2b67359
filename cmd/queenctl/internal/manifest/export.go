package manifest

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/client"
)

// object is an entry of an export.
type object struct {
	kind   *kind
	values values
}

func (k *kind) object(name string, v values) object {
	return object{k, v.with(values{k.id.name: name})}
}

// unsafeInYAML matches the characters that JSON allows unescaped, but that YAML refuses or reads as a line break.
var unsafeInYAML = regexp.MustCompile(`[\x7f-\x9f\x{fffe}\x{ffff}]`)

// MarshalJSON writes JSON that apply can read as YAML.
func (o object) MarshalJSON() ([]byte, error) {
	v := o.values
	if p, ok := v["payload"].(payload); ok {
		v = v.with(values{"payload": payload(p.String())}) // YAML has no escapes for surrogate pairs
	}
	text, err := encodeJSON(v)
	return unsafeInYAML.ReplaceAllFunc(text, func(char []byte) []byte { return fmt.Appendf(nil, `\u%04x`, bytes.Runes(char)[0]) }), err
}

// MarshalYAML writes the fields in the order of their kind.
func (o object) MarshalYAML() (any, error) {
	mapping := &yaml.Node{Kind: yaml.MappingNode}
	for _, f := range slices.Concat([]field{o.kind.id}, o.kind.fields) {
		value, given := o.values[f.name]
		if !given {
			continue
		}
		n := new(yaml.Node)
		if err := n.Encode(value); err != nil {
			return nil, err
		}
		restyle(n, false)
		mapping.Content = append(mapping.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: f.name}, n)
	}
	return mapping, nil
}

// restyle puts a list of names on one line, and quotes the names that would be refused as likely mistakes.
func restyle(n *yaml.Node, inList bool) {
	if looksPasted(n.Value) || inList && strings.ContainsAny(n.Value, listSeparators) {
		n.Style = yaml.DoubleQuotedStyle
	}
	for _, child := range n.Content {
		if n.Kind == yaml.SequenceNode && child.Kind == yaml.ScalarNode {
			n.Style = yaml.FlowStyle
		}
		restyle(child, n.Kind == yaml.SequenceNode)
	}
}

// Export returns the configuration as a value to encode as YAML or JSON. With a cluster, or with an API key, it has only
// that cluster's queues, schedules and keys.
func (s *Server) Export(ctx context.Context, cluster string) (any, error) {
	if s.APIKey != "" {
		own, err := s.ownCluster(ctx)
		if err != nil {
			return nil, err
		}
		if cluster = cmp.Or(cluster, own.Cluster); cluster != own.Cluster {
			return nil, fmt.Errorf("the API key belongs to cluster %s, not %s", own.Cluster, cluster)
		}
	}
	if cluster == "" {
		return s.exportAll(ctx)
	}
	contents, err := s.exportContents(ctx, cluster, "")
	return export{Clusters: []object{clusterKind.object(cluster, contents)}}, err
}

type export = document[[]planSpec, []object]

func (s *Server) exportAll(ctx context.Context) (all export, err error) {
	if all.Plans, err = exportPlans(ctx, s.Control, nil); err != nil {
		return all, err
	}
	for t, err := range s.Control.Tenants(ctx, largePages()) {
		if err != nil {
			return all, err
		}
		if t.Status != "deleting" {
			all.Tenants = append(all.Tenants, tenantKind.object(t.Slug, tenantValues(t)))
		}
	}
	for c, err := range s.Control.Clusters(ctx, largePages()) {
		if err != nil {
			return all, err
		}
		if stateOf(c) == "deleting" {
			continue
		}
		contents, err := s.exportContents(ctx, c.Slug, stateOf(c))
		if err != nil {
			return all, err
		}
		all.Clusters = append(all.Clusters, clusterKind.object(c.Slug, clusterValues(c).with(contents)))
	}
	return all, nil
}

func (s *Server) exportContents(ctx context.Context, cluster, state string) (values, error) {
	api, err := s.Queues(cluster)
	if err != nil {
		return nil, err
	}
	contents := values{}
	for _, k := range contentKinds {
		var objects []object
		var err error
		switch {
		case k == keyKind:
			objects, err = s.exportKeys(ctx, cluster)
		case closed(state):
			s.Notef("Warning: the export lacks the %s of cluster %s, which is %s.", k.plural(), cluster, state)
		case k == queueKind:
			objects, err = exportQueues(ctx, api)
		default:
			objects, err = s.exportSchedules(ctx, api)
		}
		switch {
		case s.APIKey != "" && status(err) == http.StatusForbidden, rateIsZero(err):
			s.Notef("Warning: the export lacks the %s of cluster %s: %v", k.plural(), cluster, err)
		case err != nil:
			return nil, fmt.Errorf("%s of cluster %s: %w", k.plural(), cluster, err)
		case len(objects) > 0:
			contents[k.plural()] = objects
		}
	}
	return contents, nil
}

// exportQueues also writes the options that have their defaults, since a diff compares only what the file names.
func exportQueues(ctx context.Context, api *client.Client) (objects []object, _ error) {
	names, err := queueNames(ctx, api)
	for _, name := range names {
		q, err := api.Queue(ctx, name)
		if status(err) == http.StatusNotFound { // deleted meanwhile
			continue
		} else if err != nil {
			return nil, err
		}
		v := queueValues(q.Options)
		if !q.Options.Unordered {
			delete(v, "maxBatch")
			delete(v, "maxLeases")
			delete(v, "rateLimit")
		}
		objects = append(objects, queueKind.object(name, v))
	}
	return objects, err
}

func (s *Server) exportSchedules(ctx context.Context, api *client.Client) (objects []object, _ error) {
	names, err := scheduleNames(ctx, api)
	for _, name := range names {
		schedule, err := api.GetSchedule(ctx, name)
		if status(err) == http.StatusNotFound {
			continue
		} else if err != nil {
			return nil, err
		}
		if schedule.PayloadWithheld {
			s.Notef("Warning: the export lacks the payload of schedule %s; the API key needs the scope read:payload or consume.", name)
		}
		v := scheduleValues(schedule)
		if !schedule.Paused {
			delete(v, "paused") // or the next apply would end a pause that somebody made during an incident
		}
		objects = append(objects, scheduleKind.object(name, v))
	}
	return objects, err
}

func (s *Server) exportKeys(ctx context.Context, cluster string) (objects []object, _ error) {
	keys, err := s.loadKeys(ctx, cluster)
	for _, name := range slices.Sorted(maps.Keys(keys.current)) {
		for _, k := range keys.current[name] {
			v := keyValues(k)
			if len(keys.current[name]) > 1 {
				v["public_id"] = k.PublicID
			}
			objects = append(objects, keyKind.object(name, v))
		}
	}
	return objects, err
}
