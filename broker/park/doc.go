// Package park tracks which partitions probably have messages for a consumer group, and which pops wait for them. It is
// part of the broker; applications should not use it. It runs no SQL. A parked poll costs one list element, and needs no
// timer, query or (with [Waiter.Park]) goroutine of its own.
//
// A [ReadySet] has the pending partitions of one consumer group in one queue. Each pop joins it as a [Waiter].
//
// Queues are identified by name, so a pop can wait for a queue that does not exist yet. Within a ready set, a partition
// is in one of five states:
//
//	       Notify          Reserve             Report: leased
//	idle --------> ready --------> reserved --------------------> leased ---+
//	  ^             ^ ^              | | |     Report: not due              | Release, expiry
//	  |             | +--- Leave ----+ | +----------------------> delayed --+ or probe
//	  |             +------------------|------------------------------------+
//	  +-------- Report: empty ---------+
//
// A ready set may list a partition that has no messages, which the claim then reports, but it never misses one. A pop
// joins, and so creates the ready set, before the database is scanned or claimed from. Every later commit is announced
// with Notify, and a notification for a reserved partition is kept until its Report. A notification without a new offset is
// ignored.
//
// A partition that becomes ready goes to the oldest waiter, and each waiter gets one. So n ready partitions wake n waiters
// in arrival order. If a waiter leaves with a partition reserved, the next waiter gets it. Waiters that want several leases
// divide the rest; see leases.go.
//
// Partitions of unordered queues are shared instead of reserved; see shared.go.
//
// Only the first 10,000 ready partitions of a set have an entry. The others wait in a compact overflow list.
//
// Moving cursors, or deleting a group or a queue, makes a ready set stale. All its waiters wake, none can park, and the
// next Prepare reloads it from the database.
//
// Everything is safe for concurrent use, except that one goroutine at a time owns a Waiter. One mutex per queue guards its
// ready sets, and nothing blocks while holding it.
package park
