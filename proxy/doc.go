// Package proxy is the gateway's data path. It checks each client request in one fixed order, forwards it to a broker of
// the cluster's cell, and relays the response.
//
// Applications should not use this package; it is part of the gateway.
//
// # The order of evaluation
//
// Start with Gateway.evaluate in evaluate.go; its checkAccess runs the second to fourth step. The first step that refuses a
// request decides its status:
//
//	checkHeaders    header limits, framing, route, query of a pop            400 404 405 414 431
//	authenticate    nothing about a cluster is revealed before it            401
//	resolveCluster  the host and the credential must agree                   421 403
//	authorize       cluster state, plan feature, role or scope               403 429
//	precheck        request rate and declared body size; nothing is charged  429 413 403
//	readAndMeasure  size limits, memory budget, transfer rate, one scan      413 403 503 408 400
//	authorizeBody   authorize, for the operations in the body                403 429
//	admit           all limits of the plan, charged together or not at all   413 429 403
//	forward         choice of a broker (docs/design/gateway.md)              502 503 504
//
// The steps before readAndMeasure need only the headers, so a client is refused without sending its body. Mounts, CORS
// preflights, redirects and /openapi.json are served after checkHeaders. See also docs/reference/limits.md.
//
// # Terms
//
// An exchange is one request with its response. A pool is the brokers of a cell. A request is parked while it waits for
// messages or for a rate limit.
//
// # Guarantees
//
// A broker receives only values that the gateway has parsed: the canonical path and query, an allow-list of headers, and
// a body that scanners.go has a row for. A request is retried only if no byte of it was sent; a read, or a long poll under
// a lease, also if no byte of its response arrived. A pop never ends in a 5xx because a broker is slow or unavailable. A
// parked poll releases its slot and its broker call as soon as its client hangs up or it loses its authorization.
//
// # Related packages
//
// Under proxy/internal, edge accepts connections and parses headers, capacity shares memory and slots among clusters,
// longpoll keeps parked requests, and upstream holds the broker pools. Package quota counts usage against plans, and
// packages plans and auth read the control database.
package proxy
