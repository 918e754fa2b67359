// Package httpkit is the ground on which the gateway's and the broker's fasthttp servers stand: request ids, the one
// rendering of an error, the panic barrier and the access log line.
//
// Everything that leaves as an error leaves through WriteError, so both processes answer the same JSON for the same
// code. Nothing here knows routes, tenants or plans.
package httpkit
