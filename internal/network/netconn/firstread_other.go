//go:build !linux

package netconn

import "net"

// firstRead is implemented only on Linux.
type firstRead struct{}

// newFirstRead returns a reader that is not supported.
func newFirstRead(net.Conn) *firstRead { return nil }

// supported reports false.
func (f *firstRead) supported() bool { return false }

// wait is never called.
func (f *firstRead) wait() ([]byte, error) { return nil, net.ErrClosed }

// done does nothing.
func (f *firstRead) done() {}
