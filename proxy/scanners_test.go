package proxy

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

// Without a row in scanners, the gateway would forward a route's requests without their body.
func TestEveryRouteWithARequestSchemaHasAScanner(t *testing.T) {
	t.Parallel()
	withSchema := 0
	for i := range wire.Routes {
		r := &wire.Routes[i]
		if r.Class == wire.ClassBlocked {
			continue
		}
		var document struct {
			Paths map[string]map[string]struct{ RequestBody any }
		}
		only := wire.OpenAPIInfo{Gateway: true, Serves: func(other *wire.Route) bool { return other.Op == r.Op }}
		if err := json.Unmarshal(wire.OpenAPI(only), &document); err != nil {
			t.Fatal(err)
		}
		for _, methods := range document.Paths {
			if methods[strings.ToLower(r.Method)].RequestBody == nil {
				continue
			}
			withSchema++
			if !usesBody(r.Op) {
				t.Errorf("%s has a request schema: add a row to scanners in scanners.go", r.Name())
			}
		}
	}
	if withSchema == 0 {
		t.Error("the OpenAPI document has no request schemas")
	}
}
