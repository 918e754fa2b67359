//go:build !linux

package netconn

import "syscall"

// watchersSupported reports whether WatchSocket works for sockets on this system.
const watchersSupported = false

// register always fails: there is no epoll.
func (*Watcher) register(syscall.Conn, bool) bool { return false }

// unregister is never called, because register always fails.
func (*Watcher) unregister() {}
