package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

// A family is a tag of the OpenAPI document.
func TestEveryRouteFamilyHasACostlyCase(t *testing.T) {
	t.Parallel()
	var doc struct {
		Paths map[string]map[string]struct{ Tags []string }
	}
	if err := json.Unmarshal(wire.OpenAPI(wire.OpenAPIInfo{Serves: func(*wire.Route) bool { return true }}), &doc); err != nil {
		t.Fatal(err)
	}
	family := func(r *wire.Route) string {
		segments := strings.Split(r.Pattern, "/")
		for i, s := range segments {
			if name, ok := strings.CutPrefix(s, ":"); ok {
				segments[i] = "{" + name + "}"
			}
		}
		return doc.Paths[strings.Join(segments, "/")][strings.ToLower(r.Method)].Tags[0]
	}
	covered := map[string]bool{}
	tenant := &costlyTenant{neighbour: &neighbour{gateway: &target{}}, partitionIDs: []string{"id"}}
	for _, c := range costlyCases {
		for _, load := range c.loads(tenant) {
			line := strings.SplitN(string(load.Request), " ", 3)
			path, _, _ := strings.Cut(line[1], "?")
			r, _, err := wire.Match(line[0], []byte(path))
			if err != nil {
				t.Fatalf("%s: %v", c.name, err)
			}
			covered[family(r)] = true
		}
		for _, name := range c.needs {
			if costlyData[name] == nil {
				t.Errorf("%s needs the unknown data set %q", c.name, name)
			}
		}
	}
	for _, r := range wire.Routes {
		if r.Tenant && r.Class != wire.ClassBlocked && !covered[family(&r)] {
			t.Errorf("%s: add the most expensive request of the family %q to costlyCases", r.Name(), family(&r))
		}
	}
}
