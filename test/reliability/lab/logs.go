package lab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/queengate/queengate/test/reliability/hist"
)

// panicked matches a Go panic, recovered or not, and a fatal error. It is a copy of panicMarks in the product's
// internal/testkit/launch, and is tested with the same lines.
var panicked = regexp.MustCompile(`panic:|panic in |panicked|fatal error:|\[running\]:`)

// alarming is what no log of the product may say, whatever was done to it: panics, races, tables that contradict each
// other.
var alarming = regexp.MustCompile(`panic|DATA RACE|fatal error|goroutine \d+ \[|out of order|its row says|corrupt|invariant`)

// harmless are lines that alarming matches and that are as they should be.
var harmless = regexp.MustCompile(`quarantine|"level":"INFO"`)

// mostLines is how many lines of one log are noted.
const mostLines = 20

// ScanLogs notes every panic, and the other alarming lines of the product, for the rule LOG. Call it after Down.
func (l *Lab) ScanLogs() error {
	notes, err := l.findLines(func(process, line string) bool {
		product := !strings.HasPrefix(process, "pg") && process != "redis"
		return panicked.MatchString(line) || product && alarming.MatchString(line) && !harmless.MatchString(line)
	})
	for _, note := range notes {
		l.rec.Note(hist.Log, note)
	}
	return err
}

// Panics returns the panics in all logs, for a run whose history no rule judges. Call it after Down.
func (l *Lab) Panics() error {
	notes, err := l.findLines(func(_, line string) bool { return panicked.MatchString(line) })
	for _, note := range notes {
		err = errors.Join(err, fmt.Errorf("panic in the log of %s: %s", note.Process, note.Line))
	}
	return err
}

// findLines searches all logs. A restarted process appends to its log, so that covers its earlier runs.
func (l *Lab) findLines(match func(process, line string) bool) (notes []*hist.LogNote, err error) {
	names, err := filepath.Glob(filepath.Join(l.dir, "log", "*.log"))
	for _, name := range names {
		text, readErr := os.ReadFile(name)
		err = errors.Join(err, readErr)
		process, limit := strings.TrimSuffix(filepath.Base(name), ".log"), len(notes)+mostLines
		for line := range strings.SplitSeq(string(text), "\n") {
			if len(notes) < limit && match(process, line) {
				notes = append(notes, &hist.LogNote{Process: process, Line: line})
			}
		}
	}
	return notes, err
}
