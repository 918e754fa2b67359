package lab

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/test/reliability/hist"
)

func TestWhichLinesArePanics(t *testing.T) {
	t.Parallel()
	table, err := os.ReadFile("../../../internal/testkit/launch/testdata/log-lines.txt")
	if err != nil {
		t.Fatal(err)
	}
	l, _ := shelf(t)
	for row := range strings.Lines(string(table)) {
		verdict, line, _ := strings.Cut(row, " ")
		if verdict == "#" || verdict == "\n" {
			continue
		}
		if err := os.WriteFile(filepath.Join(l.dir, "log", "br1.log"), []byte(line), 0o644); err != nil {
			t.Fatal(err)
		}
		if err := l.Panics(); (err == nil) != (verdict == "pass") {
			t.Errorf("%q is reported as %v", row, err)
		}
	}
}

func TestLogsCoverKilledAndRestartedProcesses(t *testing.T) {
	t.Parallel()
	l, _ := shelf(t)
	const recovered, race = `{"level":"INFO","err":"quarantine: panic: boom"}`, "WARNING: DATA RACE"
	for _, run := range [][2]string{{"br1", recovered}, {"br1", race}, {"pg1", "PANIC:  corrupted item pointer"}} {
		p, err := l.start(run[0], exec.Command("sh", "-c", `echo "$0" >&2; kill -9 $$`, run[1]))
		if err != nil {
			t.Fatal(err)
		}
		<-p.Done()
	}
	if err := l.Panics(); err == nil || err.Error() != "panic in the log of br1: "+recovered {
		t.Errorf("got %v, want the panic alone", err)
	}
	if err := l.ScanLogs(); err != nil {
		t.Fatal(err)
	}
	want := []hist.LogNote{{Process: "br1", Line: recovered}, {Process: "br1", Line: race}}
	if got := notesOf[hist.LogNote](t, l); !slices.Equal(got, want) {
		t.Errorf("noted %+v, want %+v", got, want)
	}
}
