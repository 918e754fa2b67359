package lab

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
)

// postgresVolumeBytes leaves room for max_wal_size and the tables of a run. The image is sparse.
const postgresVolumeBytes = 2 << 30

// mountVolume puts the data folder on a volume of its own. Call it before Init.
func (p *Postgres) mountVolume() (err error) {
	dir := filepath.Join(filepath.Dir(p.data), "volume")
	if p.volume, err = newVolume(dir, true, postgresVolumeBytes); err != nil {
		return err
	}
	p.data = filepath.Join(dir, "data")
	return os.Chown(dir, int(p.account.Uid), int(p.account.Gid)) // only root can mount, so there is an account
}

// Volume returns the volume of the data folder, or nil without Config.PostgresVolume.
func (p *Postgres) Volume() *Volume { return p.volume }

// CutPower crashes the server and discards the unsynced writes of its volume. It fails if an unsynced marker file survives.
// It needs Config.PostgresVolume.
func (p *Postgres) CutPower(ctx context.Context) error {
	if p.volume == nil {
		return errors.New(p.Name + " has no volume of its own")
	}
	if err := p.Stop(ctx, syscall.SIGQUIT); err != nil { // an immediate shutdown syncs nothing
		return err
	}
	marker := filepath.Join(p.volume.dir, "unsynced")
	if err := os.WriteFile(marker, []byte("unsynced"), 0o600); err != nil {
		return err
	}
	if _, err := p.volume.Cut(func() error { return nil }); err != nil {
		return err
	}
	left, err := os.ReadFile(marker)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if len(left) > 0 {
		err = errors.New("an unsynced file survived the power cut")
	}
	return errors.Join(err, os.Remove(marker))
}
