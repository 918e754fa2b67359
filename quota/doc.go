// Package quota enforces a cluster's plan at the gateway: rates, counts of queues and partitions, sizes, parked polls,
// retained bytes and the monthly quota.
//
// Applications should not use this package; it is part of the gateway.
//
// # Where to start
//
// order.go lists the limits in the order in which they are checked, with the status of each. Each limit has a file,
// limit_*.go, with its check, its refusal, its report for the response headers, and what it charges and releases.
//
// # A request
//
//	CheckRequestRate → read the body → EnsureLoaded (push, configure) → Admit → forward → Settle, or Refund if it was never sent
//
// Pass every refusal to DelayRefusal. A refusal on queues or partitions may be stale: if Recount returns true,
// call Admit once more. Report a deleted queue with QueueDeleted, a broker's 403 quota_exceeded with Resync, storage
// measurements with Measured (see ClustersToMeasure) and a deleted cluster with Forget. Run evicts idle clusters and saves
// monthly usage.
//
// # Following a refusal
//
// A plan allows 10 messages per second with a burst of 20. The bucket has 5 tokens, and a push of 15 messages arrives.
//
//  1. Limiter.Admit (limiter.go) passes the request to the backend, which locks the cluster's ledger: the mutex around its
//     account of balances. The Redis backend first runs the script in internal/decide and copies its reply into the account.
//  2. Limiter.decide calls decision.run (order.go), which checks the limits one by one. Checks take nothing, so a refusal has
//     nothing to undo.
//  3. The request rate passes. The message rate lacks 10 tokens, so its rule (limit_rate.go) builds a 429 with a wait of
//     one second.
//  4. Limiter.completeRefusal (waitlist.go) stores a ticket for the retry, and extends the wait if other requests are ahead.
//     If Request.DelayUntil allows it, the caller gets a Delay instead, sleeps and calls Admit again.
//
// Had every limit passed, decision.commit, which cannot fail, would have taken the tokens, and Admit would have returned an
// Admission (admission.go). A refusal changes only backlogs, the waitlist and metrics.
//
// # Structure
//
//   - Balances are kept in this process or, WithFleet, in Redis (redis_*.go over internal/decide and internal/redispipe).
//     backend.go lists the steps of a request that differ between the two. Both run the same rules, so errors and waits are
//     identical. redis_lease.go lets most requests avoid Redis. While Redis is unavailable, a gateway is in degraded mode and
//     enforces its 1/N share of each plan.
//   - load.go loads the names, storage and monthly usage that a cluster already has.
//   - internal/limit has the arithmetic of buckets and counts, internal/waitlist that of retries, and internal/monthly
//     saves monthly usage.
//
// # Rules
//
// A nil limit is unlimited. Zero gives 403, since waiting cannot help. In shadow mode a request over a
// limit is counted and passes without being charged, so the count is exactly what enforcement would refuse.
//
// Acks, nacks and extensions may take the request bucket down to -burst. Deliveries are debited afterwards from the
// message bucket, down to -min(5 x burst, 60 s x rate), and are free for a minute after the cell loses a broker. That debt
// delays producers, never consumers, who reduce the backlog. If the plan has a delivery rate, deliveries use that
// instead and pops wait for it. Whatever the debt, producers keep a quarter of the message and request rates (share.go).
//
// A key with its own limits pays both its buckets and the cluster's, or neither. An issuer's named rule is treated as a key. A
// token that matches several such rules pays them in turn, and is refunded if a later one or the cluster refuses it.
//
// Retry times are spread so that refused clients do not return together. With Request.Fingerprint a retry has priority over
// newer requests, and with Request.DelayUntil a request may wait instead.
//
// A request passes a count that the gateway does not know, since the broker also counts, exactly.
//
// The monthly quota follows the tenant's time zone. It counts stored messages and, if the plan says so, first deliveries.
//
// Everything is safe for concurrent use. EnsureLoaded and Recount do I/O. Admit may wait for Redis and, if Redis has lost
// storage or monthly usage, once for its reload.
package quota
