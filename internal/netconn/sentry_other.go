//go:build !linux

package netconn

// sentriesStand says that WatchSocket has something to stand on.
const sentriesStand = false

// enlist refuses: see WatchSocket.
func (*Watcher) enlist(bool) bool { return false }

// Fire is never called, since no sentry stands.
func (*Watcher) Fire() {}

// Stop is never called, since no sentry stands.
func (*Watcher) Stop() {}
