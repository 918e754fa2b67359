package wire

import "slices"

// routeSpec declares a route. Routing, authorization, cluster states, plan features and OpenAPI all derive from it.
type routeSpec struct {
	Route
	flow      Flow // FlowNone for a route that gateways block
	feature   Feature
	id, tag   string       // in OpenAPI
	query     []queryParam // all others get a warning, or on deleting routes a refusal
	body      string       // name of a schema in the openapi folder; "" without a body
	optional  bool         // the body may be absent
	responses []response
}

var routeTable = slices.Concat(
	queueRoutes,
	streamRoutes,
	ephemeralRoutes,
	pauseRoutes,
	kvRoutes,
	timerRoutes,
	scheduleRoutes,
	retentionPreviewRoutes,
	seekPreviewRoutes,
	diagnosisRoutes,
	jobListRoutes,
	workerRoutes,
	jobActionRoutes,
	lostPopRoutes,
)

// Routes lists every route, for the gateway's classifier and the broker's router. Any other path is 404 on both.
var Routes = func() (routes []Route) {
	for _, s := range routeTable {
		routes = append(routes, s.Route)
	}
	return routes
}()

// specs and routeNames describe the first route of each Op.
var specs, routeNames = func() (specs [256]routeSpec, names [256]string) {
	for _, s := range slices.Backward(routeTable) {
		specs[s.Op], names[s.Op] = s, s.Method+" "+s.Pattern
	}
	return specs, names
}()

// Name returns the method and the pattern of a route, "POST /api/v1/push", or "unknown" for nil. It names spans.
func (r *Route) Name() string {
	if r == nil {
		return "unknown"
	}
	if name := routeNames[r.Op]; len(name) == len(r.Method)+1+len(r.Pattern) {
		return name
	}
	return r.Method + " " + r.Pattern // a second route of an operation
}

// response is a successful response of a route; without a schema it has no body.
type response struct {
	status int
	text   string
	schema string
}

func returns(schema string) []response { return []response{{200, "done", schema}} }

func creates(schema string) []response { return []response{{201, "stored", schema}} }

// Parameters that several operations share.
var (
	fromTo          = []queryParam{{name: "from", kind: "time"}, {name: "to", kind: "time"}}
	ofTime          = append([]queryParam{{name: "queue", kind: "string"}}, fromTo...)
	listed          = []queryParam{{name: "namespace", kind: "string"}, {name: "task", kind: "string"}, {name: "limit", kind: "integer"}, {name: "offset", kind: "integer"}}
	optionalPage    = []queryParam{{name: "limit", kind: "integer"}, {name: "offset", kind: "integer"}}
	pageByName      = []queryParam{{name: "after", kind: "string"}, {name: "limit", kind: "integer", def: 100}}
	previewParam    = queryParam{name: "preview", kind: "integer", most: MaxPreviewBytes}
	popResponses    = []response{{200, "messages", "PopAnswer"}, {204, "no messages; with X-Queen-Degraded: the cell is unavailable, and X-Queen-Degraded-Reason says why", ""}}
	healthResponses = func(schema string) []response {
		return []response{{200, "healthy", schema}, {503, "unhealthy", schema}}
	}

	popQuery = []queryParam{
		{name: "batch", kind: "integer", def: DefaultBatch},
		{name: "partitions", kind: "integer", def: 1},
		{name: "leases", kind: "integer"},
		{name: "prefetch", kind: "integer"},
		{name: "autoAck", kind: "boolean", def: false},
		{name: "wait", kind: "boolean", def: false},
		{name: "timeout", kind: "integer", def: DefaultTimeout.Milliseconds()},
		{name: "leaseSeconds", kind: "integer"},
		{name: "consumerGroup", kind: "string"},
		{name: "subscriptionMode", kind: "all|new|new-only|new_only|newonly"},
		{name: "subscriptionFrom", kind: "string"},
		{name: "conflation", kind: "boolean"},
		{name: "autopilot", kind: "boolean", def: false},
	}
)

func paged(limit int, more ...queryParam) []queryParam {
	return append(more, queryParam{name: "limit", kind: "integer", def: limit}, queryParam{name: "offset", kind: "integer", def: 0})
}
