//go:build !linux

package pg

import "syscall"

// userTimeout needs Linux. Other systems rely on keep-alive probes alone.
func userTimeout(string, string, syscall.RawConn) error { return nil }
