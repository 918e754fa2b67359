// Package broker is Queengate's message broker: an HTTP server over the message store. An application that wants a broker
// in its own process should use package engine.
//
// It serves the routes of wire.Routes. Each main request has a file with its steps, and a routine in migrations/broker/routines
// that decides it:
//
//	push.go         queen.push_bundle, through broker/groupcommit
//	pop.go          queen.claim_ready and then queen.claim_bundle, or queen.claim_spans on an unordered queue
//	ack.go          queen.ack_bundle, or queen.ack_spans on an unordered queue
//	transaction.go  queen.transact
//
// broker/store calls the routines, broker/park has the pops that wait, and the other features are under internal. Behind gateways,
// a request's tenant comes from a signed token. A standalone broker can check its clients' tokens instead: see JWT.
//
// A push is refused as a whole until its first message is stored; after that, each item has its own result. Within a
// partition, messages keep the order of the request. An error says whether a retry could store or consume twice
// (wire.Outcome).
//
// Concurrent requests share statements and commits, which are filled from the tenants in turn (docs/design/fairness.md).
// A parked poll needs no query, timer or goroutine, and one whose client hangs up receives nothing. Every write of
// messages is announced through announce.go. An idle broker sends fewer than two statements a second
// (docs/design/delivery.md).
package broker
