package pg

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/queengate/queengate/internal/datadir"
)

// timelineFile is the path of a file with the highest timeline seen of each database, one "SYSTEM TIMELINE" per line. An
// empty path disables it. Processes may share the file: each merges its entries with the existing ones.
type timelineFile string

func (m timelineFile) load() (map[string]uint32, error) {
	newest := map[string]uint32{}
	if m == "" {
		return newest, nil
	}
	text, err := os.ReadFile(string(m))
	if errors.Is(err, fs.ErrNotExist) {
		return newest, nil
	}
	if err != nil {
		return nil, fmt.Errorf("the file of timelines: %w", err)
	}
	for n, line := range slices.Collect(strings.Lines(string(text))) {
		var system string
		var timeline uint32
		if _, err := fmt.Sscanf(line, "%s %d\n", &system, &timeline); err != nil {
			return nil, fmt.Errorf("the file of timelines, %s: line %d is not SYSTEM TIMELINE: repair or remove it", m, n+1)
		}
		newest[system] = max(newest[system], timeline)
	}
	return newest, nil
}

// store replaces the file atomically and durably.
func (m timelineFile) store(newest map[string]uint32) error {
	if m == "" {
		return nil
	}
	all, err := m.load()
	if err != nil {
		return err
	}
	for system, timeline := range newest {
		all[system] = max(all[system], timeline)
	}
	var text strings.Builder
	for _, system := range slices.Sorted(maps.Keys(all)) {
		fmt.Fprintf(&text, "%s %d\n", system, all[system])
	}
	dir := filepath.Dir(string(m))
	// The first session may start before anything else has created the folder.
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return datadir.WriteFile(string(m), []byte(text.String()), 0o600)
}

// replaced returns the error for a server whose timeline is not the newest.
func (m timelineFile) replaced(timeline, newest uint32) error {
	text := fmt.Sprintf("the server is on timeline %d and was replaced by one on timeline %d: it is not written to any more", timeline, newest)
	if m != "" {
		text += fmt.Sprintf(" (if the database was set back on purpose, remove %s)", m)
	}
	return errors.New(text)
}
