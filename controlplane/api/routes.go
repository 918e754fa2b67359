package control

import (
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/queengate/queengate/wire"
)

func allRoutes() []route {
	return slices.Concat(
		planRoutes(),
		refusalRoutes(),
		tenantRoutes(),
		peopleRoutes(),
		ownerRoutes(),
		twoFactorRoutes(),
		ssoRoutes(),
		ownTenantRoutes(),
		rightsWarningRoutes(),
		billingRoleRoutes(),
		paymentRoutes(),
		clusterRoutes(),
		jobRoutes(),
		moveRoutes(),
		limitRoutes(),
		usageRoutes(),
		billingRoutes(),
		keyRoutes(),
		producerRoutes(),
		issuerRoutes(),
		webhookRoutes(),
		notificationRoutes(),
		userRoutes(),
		memberRoutes(),
		inviteRoutes(),
		cellRoutes(),
		statusRoutes(),
		activityRoutes(),
		findingRoutes(),
		operatorKeyRoutes(),
		auditRoutes(),
		domainRoutes(),
	)
}

// route is one operation, served by the admin API, the console API or both.
type route struct {
	method  string
	admin   string // path under wire.AdminPrefix; {tenant} and {cluster} are resolved before the handler runs
	scope   scope  // an operator key needs all of these
	orScope scope  // or all of these
	console string // path under wire.ConsolePrefix
	role    role   // the least role that a console user needs
	status  int    // of success; 0 means 200
	summary string
	query   []string // the accepted query parameters
	handler handler
	// parameterDocs describes the parameters that mean something else here than on other routes.
	parameterDocs map[string]string
	// prepare does the slow part of a write, such as hashing, before the transaction takes the global write lock.
	prepare func(*call) error
	// callsCells marks a write whose handler waits for brokers or does bulk work. It runs without the write lock, which it would
	// keep from all other writes, and calls transact for its own statements.
	callsCells bool
	// readOnly marks a POST that changes nothing, and so runs without the write lock.
	readOnly bool
	// upserts marks a PUT that creates its resource or replaces it, and so takes If-None-Match: *.
	upserts bool
	// text is the media type that the handler may respond with instead of JSON, by returning a *response.
	text string
	// apiKeys opens a console route to the cluster's API keys that have the read scope.
	apiKeys bool
	// ownRequests opens a route with apiKeys to the cluster's other API keys too. Its handler must respect caller.ownRequestsOnly.
	ownRequests bool
	// tokens opens a console route to bearer tokens that may read the whole cluster.
	tokens bool
	// keyManagers opens a console route to the cluster's API keys that have the keys scope.
	keyManagers bool
	// keyScope opens a console route to the cluster's API keys that have this scope, and to no others.
	keyScope string
	// whileSuspended keeps a console route open while its cluster is suspended or, for users only, being deleted.
	whileSuspended bool
	// withoutCluster opens a console route to users who manage billing and have no role on any cluster.
	withoutCluster bool
	// clusterAdmins opens a route for owners to the admins of a cluster. Its handler must show them only that cluster.
	clusterAdmins bool
	// freshLogin closes a console route to sessions that are older than a few minutes.
	freshLogin bool
}

func (rt *route) writes() bool { return rt.method != http.MethodGet && !rt.readOnly }

// under gives console routes their access rules and serves them in the admin API too, below prefix.
func under(prefix string, s scope, r role, routes []route) []route {
	for i := range routes {
		routes[i].admin, routes[i].scope, routes[i].role = prefix+routes[i].console, s, r
	}
	return routes
}

// path returns the route's full pattern in one of the two APIs, or "" if that API does not serve it.
func (rt *route) path(console bool) string {
	switch {
	case console && rt.console != "":
		return wire.ConsolePrefix + rt.console
	case !console && rt.admin != "":
		return wire.AdminPrefix + rt.admin
	}
	return ""
}

// handler is a function with the types of its request and response bodies.
type handler struct {
	in, out reflect.Type
	run     func(*call) (any, error)
}

var emptyBody = reflect.TypeFor[struct{}]()

func withBody[In, Out any](f func(*call, In) (Out, error)) handler {
	return handler{reflect.TypeFor[In](), reflect.TypeFor[Out](), func(c *call) (any, error) { return f(c, c.input.(In)) }}
}

func noBody[Out any](f func(*call) (Out, error)) handler {
	return handler{emptyBody, reflect.TypeFor[Out](), func(c *call) (any, error) { return f(c) }}
}

func (a *API) router(console bool) http.Handler {
	byPath := map[string]map[string]*route{"/": nil} // "/" catches unknown paths
	for i := range a.routes {
		rt := &a.routes[i]
		if path := rt.path(console); path != "" {
			if byPath[path] == nil {
				byPath[path] = map[string]*route{}
			}
			byPath[path][rt.method] = rt
		}
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+wire.AdminPrefix+"/openapi.json", a.serveOpenAPI)
	for path, methods := range byPath {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) { a.serve(w, r, console, methods) })
	}
	return mux
}

// pickRoute selects a method's route among those of one path.
func pickRoute(methods map[string]*route, method string) (*route, error) {
	if method == http.MethodHead {
		method = http.MethodGet
	}
	if rt := methods[method]; rt != nil {
		return rt, nil
	}
	if methods == nil {
		return nil, wire.Errorf(wire.NoSuchRoute, "no such route; see %s/openapi.json", wire.AdminPrefix)
	}
	return nil, &wire.Error{Code: wire.MethodNotAllowed, Allow: strings.Join(slices.Sorted(maps.Keys(methods)), ", ")}
}
