package pgtest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestAPanicLeavesNoServerRunning(t *testing.T) {
	const child = "QUEENGATE_TEST_PANIC"
	if os.Getenv(child) != "" {
		fmt.Println(NewServer(t, nil).Host)
		go panic("outside the test's goroutine, so that no cleanup runs")
		select {}
	}
	t.Parallel()
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), child+"=1")
	out, err := cmd.Output()
	folder := strings.TrimSpace(string(out))
	if err == nil || !strings.HasPrefix(filepath.Base(folder), "queengate-pg") {
		t.Fatalf("got %q and %v, want the server's folder and a panic", out, err)
	}
	defer os.RemoveAll(folder)
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if _, err := os.Stat(filepath.Join(folder, "data", "postmaster.pid")); errors.Is(err, fs.ErrNotExist) {
			return
		}
	}
	t.Error("the server is still running")
}
