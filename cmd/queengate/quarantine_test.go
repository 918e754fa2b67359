package main

import (
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/broker"
	"github.com/queengate/queengate/broker/spool"
)

// testdata/spool has two messages that the first release quarantined because its database was read-only.
func TestQuarantineCommand(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata/spool")); err != nil {
		t.Fatal(err)
	}
	disk, err := spool.Open(slog.New(slog.DiscardHandler), spool.Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	if err := disk.Quarantine([]byte("nonsense"), "damaged"); err != nil {
		t.Fatal(err)
	}
	const second = "1798159552244-00000002"
	for _, step := range []struct {
		args     string
		status   int
		output   string
		replayed []string
	}{
		{"list", 0, "SQLSTATE 25006", nil},
		{"list --json", 0, `"queue":"Łódź","partition":"Default","transaction_id":"t1"`, nil},
		{"list --spool-dir nowhere", 1, "nowhere", nil},
		{"replay", 2, "--all or --id", nil},
		{"replay --id ../lock --id " + second, 1, "nothing replayed", nil},
		{"replay --id " + second, 0, "replay: 1;", []string{"t2"}},
		{"replay --all", 0, "left in quarantine: 1", []string{"t1"}},
		{"replay --all", 0, "replay: 0;", nil},
		{"list", 0, "unreadable", nil},
	} {
		var out strings.Builder
		status := app(t.Context(), strings.Fields("quarantine "+step.args), []string{"QUEENGATE_BROKER_SPOOL_DIR=" + dir}, &out, &out)
		// A spool that is full at first loses nothing.
		if err := disk.Replay(func([][]byte) error { return spool.ErrFull }); (err != nil) != (step.replayed != nil) {
			t.Errorf("%s, with a full spool: %v", step.args, err)
		}
		var replayed []string
		err := disk.Replay(func(records [][]byte) error {
			for _, record := range records {
				m, err := broker.ReadSpooledMessage(record)
				if err != nil {
					return err
				}
				replayed = append(replayed, m.TransactionID)
			}
			return nil
		})
		if err != nil || status != step.status || !strings.Contains(out.String(), step.output) || !slices.Equal(replayed, step.replayed) {
			t.Errorf("%s: status %d, replayed %v, %v:\n%s", step.args, status, replayed, err, &out)
		}
	}
}
