package embedpg

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/queengate/queengate/internal/datadir"
)

// StartTemporary starts a server for data that is deleted after use, so it syncs nothing. prepare fills its database, and version
// identifies the result. That cluster is kept as a snapshot in the user's temporary folder, and later calls start from it.
func StartTemporary(ctx context.Context, dir *datadir.Dir, version string, prepare func(dsn string) error) (*Server, error) {
	bins, err := Find(0)
	if err != nil {
		return nil, err
	}
	s := New(slog.New(slog.DiscardHandler), dir)
	s.temporary = true
	// A folder that another user has prepared is not trusted, and the start is then only slower.
	cache := filepath.Join(os.TempDir(), fmt.Sprint("queengate-snapshot-", os.Geteuid()))
	cached := ownDir(cache, account{uid: os.Geteuid()}) == nil
	snapshot := filepath.Join(cache, bins.Version+"-"+version+".tar")
	if cached && s.restore(ctx, snapshot) == nil && s.Start(ctx) == nil {
		return s, nil
	}

	if err := os.RemoveAll(s.cluster); err != nil {
		return nil, err
	}
	if err := s.Start(ctx); err != nil {
		return nil, err
	}
	if err := errors.Join(prepare(s.DSN()), s.Stop()); err != nil {
		return nil, err
	}
	if cached {
		_ = s.save(ctx, snapshot) // as above
	}
	return s, s.Start(ctx)
}

func (s *Server) restore(ctx context.Context, snapshot string) error {
	file, err := os.Open(snapshot)
	if err != nil {
		return err
	}
	defer file.Close()
	owner, err := unprivileged(s.cluster)
	if err != nil {
		return err
	}
	if err := errors.Join(owner.mustReach(s.dir.Path()), owner.mkdir(s.cluster)); err != nil {
		return err
	}
	tar := owner.command(ctx, "tar", "-C", s.cluster, "-xf", "-")
	tar.Stdin = file
	return tar.Run()
}

// save replaces all earlier snapshots with one of the stopped cluster.
func (s *Server) save(ctx context.Context, snapshot string) error {
	draft, err := os.CreateTemp(s.dir.Path(), "snapshot")
	if err != nil {
		return err
	}
	defer draft.Close()
	tar := s.account.command(ctx, "tar", "-C", s.cluster, "-cf", "-", ".")
	tar.Stdout = draft
	if err := tar.Run(); err != nil {
		return err
	}
	if err := draft.Sync(); err != nil {
		return err
	}
	earlier, _ := filepath.Glob(filepath.Join(filepath.Dir(snapshot), "*.tar"))
	for _, name := range earlier {
		_ = os.Remove(name) // another process may have been first
	}
	return os.Rename(draft.Name(), snapshot)
}
