// Package wire holds everything that crosses HTTP between a client, the gateway and a broker: request and response
// shapes, the one body scanner, the one route table, header names, the error catalogue and the token with which a
// gateway states a tenant to a broker.
//
// Applications use only the types and error codes that packages client and client/control expose. The rest is for the
// server.
//
// Gateway and broker both import it, so they cannot disagree on what a body, a path or a query means. Their internal calls
// have formats of their own, such as those of internal/protocol/kafkawire, movewire and usagewire. Nothing here does I/O, keeps
// state or starts a goroutine; every function is safe for concurrent use.
//
// Vocabulary: a body is scanned, never decoded into a document; scanned payloads alias the body and are valid only as
// long as it is. Names and transaction ids are decoded strings with the limits of limits.go.
package wire
