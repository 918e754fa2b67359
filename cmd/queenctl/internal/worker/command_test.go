//go:build unix

package worker

import (
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
)

func TestCommandGetsItsPayloadOnlyWhenItsGroupWouldDieWithTheWorker(t *testing.T) {
	t.Parallel()
	const payload = `{"order":7}`
	file := filepath.Join(t.TempDir(), "payload")
	c := NewCommand([]string{"sh", "-c", `cat > "$0"`, file}, io.Discard, io.Discard).(*command)
	c.tieToWorker = func(leader *os.Process) func() {
		time.Sleep(200 * time.Millisecond) // a busy machine lets the command run before the worker continues
		if early, _ := os.ReadFile(file); len(early) > 0 {
			t.Errorf("the command has already read %s", early)
		}
		return killGroupWithWorker(leader)
	}

	err := c.run(t.Context(), &client.Message{Data: []byte(payload)}, func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	if got, _ := os.ReadFile(file); string(got) != payload {
		t.Errorf("the command read %q, want %q", got, payload)
	}
}
