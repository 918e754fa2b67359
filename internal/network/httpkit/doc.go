// Package httpkit holds what the fasthttp servers of the gateway and the broker share: request ids, error responses,
// panic recovery and the access log. Their socket wrappers are in package netconn.
//
// Everything that leaves as an error leaves through WriteError, so both processes answer the same JSON for the same
// code. Nothing here knows routes, tenants or plans.
package httpkit
