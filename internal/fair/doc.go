// Package fair divides scarce resources among tenants. Queue serves them by deficit round robin (Shreedhar and Varghese,
// 1995), and Budget bounds what each may have queued. Semaphore divides slots, Bytes memory, and Scheduler shares
// a resource whose cost is known only afterwards. Admission refuses work that would wait too long. Map is a cache or buffer
// that evicts from its largest owner, which it finds with a Heap.
//
// # Terms
//
// An owner is the tenant that work is done for, and an item is a piece of that work. An item's cost is in the unit of the
// shared resource, such as bytes of a push or partitions of a claim. On each turn an owner earns credit (the deficit
// counter): the quantum times its weight. Credit accumulates until it pays for the owner's next item, and is discarded when
// the owner has nothing queued, so idle time earns nothing.
//
// # Guarantees of Queue
//
// Each owner's items are served in FIFO order. The queue is work-conserving: Next returns an item whenever any is queued.
// Over any period in which two owners both have items queued, the costs served to them differ by at most one quantum plus
// two maximal items, or plus one if the period starts with their arrival. Owners are served in proportion to their weights,
// and the bound then uses each one's own quantum and maximal item. A new owner waits for at most one turn of every other
// owner per quantum that its first item costs.
//
// Every operation is O(1), except that an item larger than a quantum takes one turn per quantum. In a steady state nothing
// is allocated.
//
// Queue, Budget, Map and Heap need the caller's lock. The other types are safe for concurrent use.
package fair
