// Package upstream connects the gateway to its brokers. It resolves each cell's addresses, tracks broker health, chooses
// a broker by rendezvous hashing, signs cell tokens and sends requests over pooled connections.
//
// A request goes through [Pools.Get], [Pool.Pick], [Broker.Send] and [Request.Wait]. The caller decides whether to retry,
// based on the [Progress] of the failed attempt. See docs/design/gateway.md.
package upstream
