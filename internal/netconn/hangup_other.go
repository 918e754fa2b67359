//go:build !linux

package netconn

import "net"

// HungUp returns false: these systems report a close only after the bytes before it have been read.
func HungUp(net.Conn) bool { return false }
