package control

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"

	"github.com/queengate/queengate/wire"
)

// etagOf hashes a resource without its fields tagged etag:"-". Unlike a version column, a hash also notices edits made in SQL.
func etagOf(resource any) (string, error) {
	v := reflect.Indirect(reflect.ValueOf(resource))
	stable := reflect.New(v.Type()).Elem()
	stable.Set(v)
	if stable.Kind() == reflect.Struct {
		for field, value := range stable.Fields() {
			if field.Tag.Get("etag") == "-" {
				value.SetZero()
			}
		}
	}
	hash := sha256.New()
	err := json.MarshalWrite(hash, stable.Interface(), json.Deterministic(true))
	return fmt.Sprintf(`"%x"`, hash.Sum(nil)[:12]), err
}

// resourceRoute returns the GET route of the resource that a route changes: the one with the same path or, for an action
// such as /clusters/{cluster}/plan, the one above it. It returns nil if there is none.
func (a *API) resourceRoute(rt *route, console bool) *route {
	path := rt.path(console)
	for _, candidate := range []string{path, path[:strings.LastIndex(path, "}")+1]} {
		i := slices.IndexFunc(a.routes, func(get route) bool {
			return get.method == http.MethodGet && get.path(console) == candidate && !strings.HasPrefix(get.handler.out.Name(), "List[")
		})
		if candidate != "" && i >= 0 {
			return &a.routes[i]
		}
	}
	return nil
}

// checkAbsent evaluates If-None-Match: *, with which a PUT that could replace a resource only creates it.
func (c *call) checkAbsent() error {
	_, err := c.api.resourceRoute(c.route, c.console).handler.run(c)
	switch {
	case err == nil:
		return wire.Errorf(wire.PreconditionFailed, "the resource already exists; leave out If-None-Match to replace it")
	case isNotFound(err):
		return nil
	}
	return err
}

func (c *call) checkIfMatch() error {
	if c.route.upserts && c.r.Header.Get("If-None-Match") == "*" && c.r.Header.Get("If-Match") == "" {
		return c.checkAbsent()
	}
	for _, name := range []string{"If-None-Match", "If-Unmodified-Since"} {
		if c.route.writes() && c.r.Header.Get(name) != "" {
			return badField(name, "not supported on writes; use If-Match")
		}
	}
	header := c.r.Header.Values("If-Match")
	if header == nil {
		return nil
	}
	get := c.api.resourceRoute(c.route, c.console)
	if get == nil {
		return badField("If-Match", "not supported on this route")
	}
	current, err := get.handler.run(c)
	if isNotFound(err) && c.route.method == http.MethodPut {
		return &wire.Error{Code: wire.PreconditionFailed}
	} else if err != nil {
		return err
	}
	etag, err := etagOf(current)
	if err != nil {
		return err
	}
	for given := range strings.SplitSeq(strings.Join(header, ","), ",") {
		// A proxy that compresses responses marks their tags as weak.
		if given = strings.TrimSpace(given); given == "*" || strings.TrimPrefix(given, "W/") == etag {
			return nil
		}
	}
	return &wire.Error{Code: wire.PreconditionFailed}
}
