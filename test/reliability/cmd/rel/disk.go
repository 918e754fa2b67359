package main

import (
	"context"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/queengate/queengate/test/reliability/hist"
)

const (
	diskProbeInterval = 10 * time.Millisecond
	// minDiskStall is half of the latency that I2 allows a neighbour to add.
	minDiskStall = 25 * time.Millisecond
)

// watchDisk records the stalls of the disk that holds dir, until ctx ends. It overwrites one block, as a commit of
// PostgreSQL does.
func watchDisk(ctx context.Context, rec *hist.Writer, dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, "disk-probe"), os.O_WRONLY|os.O_CREATE|syscall.O_DSYNC, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close(); _ = os.Remove(f.Name()) }()
	block := make([]byte, 4096)
	for ; ctx.Err() == nil; wait(ctx, diskProbeInterval) {
		began := time.Now()
		if _, err := f.WriteAt(block, 0); err != nil {
			return err
		}
		if took := time.Since(began); took >= minDiskStall {
			rec.Note(hist.DiskStall, &hist.DiskStallNote{ForMs: took.Milliseconds()})
		}
	}
	return nil
}
