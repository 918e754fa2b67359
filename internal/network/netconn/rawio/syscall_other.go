//go:build !linux || race

package rawio

import "syscall"

// Other systems have no stable raw calls, and the race detector learns from these functions what happened before what.

// Read is read(2) on a non-blocking socket. p must not be empty.
func Read(fd uintptr, p []byte) (int, error) { return call(syscall.Read, fd, p) }

func write(fd uintptr, p []byte) (int, error) { return call(syscall.Write, fd, p) }

func call(f func(int, []byte) (int, error), fd uintptr, p []byte) (int, error) {
	for {
		if n, err := f(int(fd), p); err != syscall.EINTR {
			return n, err
		}
	}
}
