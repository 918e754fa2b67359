package main

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/queengate/queengate/cmd/queengate/internal/run"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/dbfault"
	"github.com/queengate/queengate/internal/wait"
)

// diskFull reports whether the volume of path is too full for PostgreSQL. Some file systems report no size at all.
func diskFull(path string) bool {
	var s syscall.Statfs_t
	return syscall.Statfs(path, &s) == nil && s.Blocks > 0 && s.Bavail*uint64(s.Bsize) < dbfault.MinFreeBytes
}

// watchDiskSpace reports a full volume of the private PostgreSQL, which may stop before any statement has seen the error.
func watchDiskSpace(path string, database *pg.Watch) run.Func {
	return func(ctx context.Context) error {
		for range wait.NowAndEvery(ctx, time.Second) {
			if diskFull(path) {
				database.NoteDiskFull()
			}
		}
		return nil
	}
}

// explainFullDisk adds the likely cause to an error of `up`. PostgreSQL's log is on the same volume, and may lack it.
func explainFullDisk(err error, dataDir string) error {
	if err == nil || !diskFull(dataDir) {
		return err
	}
	return fmt.Errorf("%w\nthe disk of %s is full: add space or move the folder to a larger volume, and delete nothing in its postgres or spool folders", err, dataDir)
}
