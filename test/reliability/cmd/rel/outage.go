package main

import (
	"bytes"
	"io/fs"
	"os"
	"slices"
	"time"
)

// outageGrace is the most that a lease has left after an outage of the cell, beyond its own length. The drain waits only for
// that length, so it must begin this much later.
const outageGrace = 5 * time.Second

// leasesExtended reports whether a broker of the run has seen an outage of its cell. Unlike metrics, logs survive a kill.
func leasesExtended(dir string) bool {
	run := os.DirFS(dir)
	logs, _ := fs.Glob(run, "log/*.log") // the pattern is valid
	return slices.ContainsFunc(logs, func(name string) bool {
		text, _ := fs.ReadFile(run, name) // ScanLogs reports an unreadable log
		return bytes.Contains(text, []byte("extended leases after an outage of the cell"))
	})
}
