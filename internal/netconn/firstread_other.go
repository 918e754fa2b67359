//go:build !linux

package netconn

import "net"

// FirstRead is implemented only on Linux.
type FirstRead struct{}

// NewFirstRead returns a reader that is not Supported.
func NewFirstRead(net.Conn) *FirstRead { return nil }

// Supported reports false.
func (f *FirstRead) Supported() bool { return false }

// Wait is never called.
func (f *FirstRead) Wait() ([]byte, error) { return nil, net.ErrClosed }

// Done does nothing.
func (f *FirstRead) Done() {}
