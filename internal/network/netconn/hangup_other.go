//go:build !linux

package netconn

import "syscall"

// socketHungUp returns false: these systems report a close only after the bytes before it have been read.
func socketHungUp(syscall.Conn) bool { return false }

// socketUnread returns zero.
func socketUnread(syscall.Conn) int { return 0 }
