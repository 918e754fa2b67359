package proxy

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

// Without a row in scanners, the gateway would forward a route's requests without their body.
func TestEveryRouteWithARequestSchemaHasAScanner(t *testing.T) {
	t.Parallel()
	var document struct {
		Paths map[string]map[string]struct{ RequestBody any }
	}
	served := func(r *wire.Route) bool { return r.Class != wire.ClassBlocked }
	if err := json.Unmarshal(wire.OpenAPI(wire.OpenAPIInfo{Gateway: true, Serves: served}), &document); err != nil {
		t.Fatal(err)
	}
	parameter := regexp.MustCompile(`:(\w+)`)
	withSchema := 0
	for i := range wire.Routes {
		r := &wire.Routes[i]
		if !served(r) {
			continue
		}
		operation, listed := document.Paths[parameter.ReplaceAllString(r.Pattern, "{$1}")][strings.ToLower(r.Method)]
		if !listed {
			t.Errorf("the OpenAPI document lacks %s", r.Name())
		}
		if operation.RequestBody == nil {
			continue
		}
		withSchema++
		if !usesBody(r.Op) {
			t.Errorf("%s has a request schema: add a row to scanners in scanners.go", r.Name())
		}
	}
	if withSchema == 0 {
		t.Error("the OpenAPI document has no request schemas")
	}
}
