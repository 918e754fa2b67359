// Command cputime runs a command, and writes the CPU seconds that it and its descendants used to a file:
//
//	cputime FILE COMMAND [ARGUMENT...]
//
// Unlike the shell's time, on Linux it also counts processes that outlive their parent, such as the tests' shared servers.
package main

import (
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"syscall"
	"time"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) < 3 {
		log.Fatal("usage: cputime FILE COMMAND [ARGUMENT...]")
	}
	cmd := exec.Command(os.Args[2], os.Args[3:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	if err := errors.Join(adoptOrphans(), cmd.Start()); err != nil {
		log.Fatal(err)
	}
	exited := make(chan int)
	go reap(cmd.Process.Pid, exited)
	status := <-exited
	select {
	case <-exited:
	case <-time.After(10 * time.Second): // for servers that are still stopping
	}

	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_CHILDREN, &usage); err != nil {
		log.Fatal(err)
	}
	seconds := time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
	if err := os.WriteFile(os.Args[1], fmt.Appendf(nil, "%.0f\n", seconds), 0o644); err != nil {
		log.Fatal(err)
	}
	os.Exit(status)
}

// reap waits for every child. It sends the exit status of the command, and closes the channel when no child is left.
func reap(command int, exited chan<- int) {
	defer close(exited)
	for {
		var status syscall.WaitStatus
		switch pid, err := syscall.Wait4(-1, &status, 0, nil); {
		case errors.Is(err, syscall.ECHILD):
			return
		case pid == command:
			exited <- status.ExitStatus() // -1 after a signal
		}
	}
}
