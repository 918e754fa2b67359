// Package longpoll keeps requests that wait, cheaply and revocably.
//
// The [Registry] lists every waiting request: long polls, waiting fetches and requests delayed by a rate limit. It
// cancels them when they lose their authorization or the gateway drains.
//
// A [Poll] is a pop that waits at a broker. It is in one of three states:
//
//	           no response within 20 ms              first wake-up
//	waiting ----------------------------> detached ---------------> resumed
//	   ^                                                               |
//	   +----------------- sent to another broker, or the client -------+
//	                      must be read
//
// While it is waiting, a handler goroutine blocks on the broker's response. While it is detached, it has no goroutine
// and no buffers: only its two connections, a watcher on each, and a timer. It wakes up when the broker responds, the
// client hangs up (or, with TLS, sends anything), its deadline passes, or it is canceled. It is then resumed: the
// server calls the handler again on the same connection. A poll ends in the waiting or the resumed state.
//
// One goroutine at a time owns a poll. The handler passes it on by returning, and the first wake-up takes it over.
// See docs/design/delivery.md.
package longpoll
