package testkit

import "syscall"

// StopWithParent returns the attributes of a child process that receives sig when this process dies. A test binary that
// panics or times out runs no cleanup.
func StopWithParent(sig syscall.Signal) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: sig}
}
