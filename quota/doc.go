// Package quota enforces a cluster's plan at the gateway: rates, counts of queues and partitions, sizes, parked polls,
// retained bytes and the monthly quota.
//
// # A request
//
//	AskHead → read the body → EnsureSeeded (push, configure) → Admit → forward → Settle, or Refund if it was never sent
//
// Call BodyRefused after refusing a body yourself. A refusal on queues or partitions may be stale: if Recount says so,
// call Admit once more. Report a deleted queue with QueueDeleted, a broker's 403 quota_exceeded with Resync, storage
// measurements with Measured (see UsageDuty) and a deleted cluster with Forget. Run evicts idle clusters and saves
// monthly usage.
//
// # Structure
//
// Start at admit.go.
//
//   - Arithmetic: internal/limit.
//   - Decision: limits.go lists the limits and order.go their rules. decision.go runs the rules, which take nothing, and
//     then commits, which cannot fail. A refusal changes only backlogs, the waitlist, the refusal budget and metrics.
//   - Backend: balances are local (backend.go) or, WithFleet, in Redis (redis_*.go over internal/redispipe). The Redis
//     backend copies each reply into the account and runs the same rules, so errors and waits are identical.
//
// # Rules
//
// A nil limit is unlimited. Zero gives 403 quota_exceeded, since waiting cannot help. In shadow mode a request over a
// limit is counted and passes without being charged, so the count is exactly what enforcement would refuse.
//
// Acks, nacks and extensions may take the request bucket down to -burst. Deliveries are debited afterwards from the
// message bucket, down to -min(5 x burst, 60 s x rate), and are free for a minute after the cell loses a broker. That debt
// delays producers, never consumers, who reduce the backlog. If the plan has a delivery rate, deliveries use that
// instead and pops wait for it.
//
// A key with its own limits pays both its buckets and the cluster's, or neither.
//
// Retry times are spread so that refused clients do not return together. With Ask.Fingerprint a retry has priority over
// newer requests, and with Ask.DelayUntil a request may wait instead (waitlist.go, retry.go, delay.go).
//
// A request passes a count that the gateway does not know, since the broker also counts, exactly.
//
// The monthly quota follows the tenant's time zone. It counts stored messages and, if the plan says so, first deliveries.
//
// Everything is safe for concurrent use. EnsureSeeded and Recount do I/O. Admit may wait for Redis and, if Redis has lost
// storage or monthly usage, once for its reload.
package quota
