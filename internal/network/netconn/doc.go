// Package netconn holds the socket wrappers below the fasthttp servers of the gateway and the broker. Each closes a gap
// in fasthttp or avoids a cost in the Go runtime. From the socket upwards:
//
//  1. Package rawio makes small reads and writes as raw system calls. The net package announces each call to the
//     scheduler, which wakes its monitor thread and can move the processor to another thread. test/bench/figures.md
//     has its gain, and how to measure it.
//  2. [WithLazyDeadlines] makes deadlines cheap to extend. fasthttp moves them several times per request, and each move
//     would reset a runtime timer. BenchmarkDeadlines measures it. The gateway also uses it towards brokers.
//  3. In the gateway, TLS and its own connection type come next.
//  4. [Conn] is what fasthttp serves.
//
// Conn adds the following:
//
//   - [firstRead]: fasthttp reads one byte of an idle connection and then the rest. One system call does both.
//   - Chunk validation ([FramingError]): fasthttp skips chunk extensions of any size, which escapes the body limit.
//   - [renameContentType]: fasthttp refuses a request with two different Content-Type headers.
//   - [HangUp]: fasthttp never tells a handler that its client has hung up. A [Watcher] notices that, through epoll.
//   - [Detach]: a waiting handler holds a goroutine, a request context and buffers. A detached connection holds none;
//     docs/reference/performance.md gives the memory per parked poll, and docs/design/delivery.md the design.
//   - [Conn.Linger]: closing a socket with unread input sends a reset, which can destroy the response.
//
// Detach and Linger cost nothing until a handler calls them.
//
// A [Pipe] replaces the socket between a gateway and a broker in the same process.
package netconn
