// Package netconn makes the deadlines of connections cheap to move.
//
// A server moves deadlines all the time: one for the head of a request, one for its body, one for the write, two while it
// asks somebody else, one for the idle time. The runtime keeps a timer for each, and nearly all are moved on before they
// are due. Here the runtime hears only of a deadline that is earlier than the one it knows. When that is due, and the one that
// was asked for is not, the timer is set anew and what waited goes on: a deadline is kept to the instant, and a connection
// that is always busy sets a timer once in a while.
//
// Conn closes three gaps of fasthttp: a handler is never told that its client has gone (Watch, Watcher), one that
// waits for long pins a goroutine, a request and buffers (Detach), and a connection closed with unread input may destroy
// the answer on its way, since a reset overtakes it (Linger). It sits directly on the socket, under TLS, and costs nothing
// until a handler asks for it. The mechanism is described in docs/design/delivery.md.
package netconn
