// Package edge accepts client connections and parses the HTTP framing of their requests. It knows nothing about
// clusters, credentials or plans.
//
// An [Acceptor] wraps listeners. It reads PROXY protocol headers, limits connections in total and per address, and
// returns each connection as a [Conn]. [ParseHeaders], [SplitTarget], [AppendHost] and [AppendQuery] then parse a
// request more strictly than fasthttp, so that the gateway and a broker cannot read the same bytes differently.
package edge
