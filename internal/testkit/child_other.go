//go:build !linux

package testkit

import "syscall"

// StopWithParent returns empty attributes: only Linux signals a child when its parent dies.
func StopWithParent(syscall.Signal) *syscall.SysProcAttr { return &syscall.SysProcAttr{} }
