// Package proxy is the gateway's data path. It checks each client request in one fixed order, forwards it to a broker of
// the cluster's cell, and relays the response.
//
// Applications should not use this package; it is part of the gateway.
//
// # The order of checks
//
// Start with steps.go, which lists the checks in their order, with the statuses that each can give. The first step that
// refuses a request decides its response. Each step is in one of the step_*.go files. auth/roles.go says what each role
// and scope may do. docs/reference/limits.md describes the same order for users.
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
// longpoll keeps parked requests, upstream holds the broker pools, and usage measures and bills storage in the background.
// Package cells makes the gateway's own calls to brokers, and schedule pushes the ticks of schedules. Packages audit, demand and
// refusals save what the gateway has seen. Package quota counts usage against plans, and plans and auth read the control database.
package proxy
