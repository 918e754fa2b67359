//go:build !linux

package netconn

// watchersSupported reports whether WatchSocket works on this system.
const watchersSupported = false

// register always fails: there is no epoll.
func (*Watcher) register(bool) bool { return false }

// Fire is never called, because WatchSocket always fails.
func (*Watcher) Fire() {}

// Stop is never called, because WatchSocket always fails.
func (*Watcher) Stop() {}
