// Package groupcommit is the group commit of pushes: messages of concurrent requests, for any partitions, share database round
// trips and commits. It also keeps the deduplication cache, which spares the database most searches for duplicates. It is
// part of the broker; applications should not use it.
//
// # Terms
//
//	frame        one message
//	push         the frames of one request for one partition
//	write queue  the pending pushes of one partition, in arrival order; at most one segment of it is in flight
//	batch        the pushes of one write queue that are stored as one segment
//	bundle       the segments of many write queues that share one commit
//	flush        the database call that stores a bundle
//	Committed    a notification of committed messages
//
// # Scheduling
//
// A push that finds no flush in flight is sent immediately. Otherwise it waits for the next one, so the size of a bundle
// adapts to round trip time × arrival rate. One flush at a time is fastest, because more of them split the same messages
// into smaller bundles. A second one starts only if the first is large, or takes several times longer than usual while
// enough is waiting (pace.go). When dozens of partitions are waiting, a bundle gains little from growing, and they are
// flushed in another lane, up to Config.Lanes and if that raises the rate (package lanes). A write queue is in one flush at
// a time, so lanes never reorder it.
//
// Tenants take turns in filling bundles, and in using the slots for cache loads and blocking calls (package fair). A turn
// pays for several partitions with small pushes, or for a part of one partition's large ones. A single tenant can fill whole
// bundles; if those are slow, other tenants overtake them (overtake.go). A tenant may have as many pending bytes as remain free;
// beyond that, only its own pushes are refused.
//
// The database skips a partition whose row another session has locked, and its batch joins the next bundle. After three
// skips, the batch waits for the row in a blocking call of its own, which delays no other partition.
//
// # Results
//
// Every frame gets exactly one Result. A frame that repeats a transaction id within its segment is a follower: it is not
// sent, and inherits the result of the first, its leader. After a permanent error, the bundle is bisected so that only the
// push at fault fails. A lost response fails all frames of the bundle with an unknown outcome, and is never retried here.
//
// # Deduplication
//
// The database decides on duplicates, under the partition's row lock. The cache only narrows its search. For a loaded
// partition, the cache covers every transaction id up to an offset, the watermark, and the database searches only after it.
// While one broker writes the partition, that leaves nothing to search. Pushes with an id that is in the cache get a
// segment of their own, whose search starts at the earliest match, so other pushes never pay for it. The cache is in the files
// dedup_*.go: watermark, slices and table have the data structure, load and reload fill it, and cache evicts from it.
//
// The database refuses a long search in a shared commit. The batch then searches outside it, with the help of the index
// (dedup_search.go), and is sent again. docs/design/deduplication.md explains why generated ids need no search.
//
// Transactions write to partitions without a flush. They lock the write queues meanwhile (hold.go), so that they use and
// update the same watermarks, and no push runs into their row locks.
package groupcommit
