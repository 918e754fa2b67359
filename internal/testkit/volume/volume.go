// Package volume gives tests a small file system that can really be full. It needs Linux with user namespaces.
package volume

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
)

// New returns the root of an empty tmpfs with the size in bytes. It is mounted in the namespace of a child process, so it needs
// no privileges and cannot outlive the test.
func New(t testing.TB, size int) string {
	t.Helper()
	dir := t.TempDir()
	cmd := exec.Command("unshare", "--map-root-user", "--mount",
		"sh", "-c", `mount -t tmpfs -o size="$1" tmpfs "$2" && echo && cat`, "sh", fmt.Sprint(size), dir)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	if _, err := stdout.Read(make([]byte, 1)); err != nil {
		t.Fatalf("cannot mount a tmpfs in a user namespace: %v: %s", cmd.Wait(), &stderr)
	}
	t.Cleanup(func() {
		if err := errors.Join(stdin.Close(), cmd.Wait()); err != nil {
			t.Error(err)
		}
	})
	return fmt.Sprintf("/proc/%d/root%s", cmd.Process.Pid, dir)
}

// Fill takes all the free space of a volume from New.
func Fill(t testing.TB, root string) {
	t.Helper()
	f, err := os.CreateTemp(root, "filler")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for block := make([]byte, 4096); err == nil; {
		_, err = f.Write(block)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
}
