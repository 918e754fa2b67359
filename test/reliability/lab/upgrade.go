package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"syscall"
)

// The major versions of PostgreSQL before and after an upgrade.
const oldMajor, newMajor = 15, 17

// majorBinaries returns the folder in which scripts/with-postgres.sh has installed a major version.
func majorBinaries(major int) (string, error) {
	variable := fmt.Sprint("POSTGRES_BIN_", major)
	if os.Getenv(variable) == "" {
		return "", fmt.Errorf("set %s to the folder with the programs of PostgreSQL %d, or use make rel-recovery", variable, major)
	}
	return os.Getenv(variable), nil
}

// Upgrade stops a server without Patroni, runs pg_upgrade and starts the new version. It needs Config.MajorUpgrade.
func (p *Postgres) Upgrade(ctx context.Context) error {
	if err := p.Stop(ctx, syscall.SIGINT); err != nil {
		return err
	}
	if err := p.upgradeData(ctx); err != nil {
		return err
	}
	if err := p.Start(ctx); err != nil {
		return err
	}
	return p.analyze(ctx)
}

// upgradeData replaces the data folder of a stopped server, and makes the whole lab use the new version's programs.
func (p *Postgres) upgradeData(ctx context.Context, initdbFlags ...string) error {
	newBinaries, err := majorBinaries(newMajor)
	if err != nil {
		return err
	}
	oldBinaries, newData := p.lab.pgbin, p.data+".new"
	p.lab.pgbin = newBinaries
	if err := errors.Join(p.initdb(ctx, newData, initdbFlags...), p.write("pg_hba.conf", "local all all trust\n")); err != nil {
		return err
	}
	port := strconv.Itoa(p.Port) // names the socket, whose path would be too long in the run's folder
	cmd := p.command(ctx, "pg_upgrade", "-U", database, "-b", oldBinaries, "-d", p.data, "-D", newData,
		"-o", "-c archive_mode=off", "-s", os.TempDir(), "-p", port, "-P", port)
	cmd.Dir = p.home()
	if err := p.complete(cmd); err != nil {
		return err
	}
	return errors.Join(os.Rename(p.data, p.data+".old"), os.Rename(newData, p.data))
}

func (p *Postgres) analyze(ctx context.Context) error { return p.psql(ctx, "ANALYZE") }
