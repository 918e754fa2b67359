package testkit

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
)

// supervisor runs a server until its standard input closes, which happens however the test process ends.
const supervisor = `dir=$1 signal=$2; shift 2
"$@" >log 2>&1 &
read -r _
kill -"$signal" $!; wait; cd /; rm -rf "$dir"`

// supervisorPipes keeps the garbage collector from closing the supervisors' input.
var supervisorPipes sync.Map

// StartDaemon starts a server for all tests of this process, and waits until ready succeeds. When the process ends, the server
// receives stop and server.Dir is removed. That takes neither a TestMain nor a goroutine, which leak checks would report.
func StartDaemon(server *exec.Cmd, stop syscall.Signal, ready func() error) error {
	cmd := exec.Command("sh", append([]string{"-c", supervisor, "sh", server.Dir, fmt.Sprint(int(stop))}, server.Args...)...)
	cmd.Dir, cmd.Env = server.Dir, server.Env
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // survives Ctrl-C, in order to clean up
	if server.SysProcAttr != nil {
		cmd.SysProcAttr.Credential = server.SysProcAttr.Credential
	}
	pipe, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	supervisorPipes.Store(pipe, nil)
	if err := cmd.Start(); err != nil {
		return err
	}
	if err := Retry(ready); err != nil {
		log, _ := os.ReadFile(filepath.Join(server.Dir, "log")) // only adds detail
		return fmt.Errorf("%s did not start: %w\n%s", server.Args[0], err, log)
	}
	return nil
}
