package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/controlplane/restore/rehearsal"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/internal/settings/textfile"
	"github.com/queengate/queengate/migrations"
)

// runRehearse checks a restored backup. It reads no settings, because they name production and may have keys that the backup lacks.
func runRehearse(ctx context.Context, in *invocation) error {
	o := rehearsal.Options{Cells: map[string]string{}, CheckSchema: checkRestoredSchema}
	var folders, cells []string
	fs := flag.NewFlagSet("queengate rehearse", flag.ContinueOnError)
	fs.SetOutput(in.stderr)
	fs.StringVar(&o.Control, "control", "", "`address` of the restored control database (required)")
	fs.Func("cell", "`slug=address` of a cell's restored database, once for each cell that is not in the control database", func(text string) error {
		cells = append(cells, text) // an error here would print the password
		return nil
	})
	fs.Func("keys", "`folder` with the saved keys, laid out like /etc/queengate/keys or the keys of `up`; may be repeated (required)", func(text string) error {
		folders = append(folders, text)
		return nil
	})
	if err := fs.Parse(in.args); err != nil {
		return usageError{err}
	}
	if fs.NArg() > 0 {
		return usageError{errors.New("unexpected argument; put an address with spaces in quotes")}
	} else if o.Control == "" || len(folders) == 0 {
		return usageError{errors.New("--control and --keys are required")}
	}
	for _, text := range cells {
		slug, address, _ := strings.Cut(text, "=")
		if address == "" || o.Cells[slug] != "" || strings.Contains(slug, ":") {
			return usageError{errors.New("--cell: want slug=address, once for each cell")}
		}
		o.Cells[slug] = address
	}
	if err := readSavedKeys(&o, folders); err != nil {
		return usageError{fmt.Errorf("--keys: %w", err)}
	}
	switch err := rehearsal.Run(ctx, in.stdout, o); {
	case errors.Is(err, rehearsal.ErrDifferences):
		fmt.Fprintln(in.stdout, err)
		return differencesRemain
	case err != nil:
		return err
	}
	_, err := fmt.Fprintln(in.stdout, "the backup is whole")
	return err
}

func checkRestoredSchema(ctx context.Context, conn *pgx.Conn, control bool) error {
	set := migrations.Broker
	if control {
		set = migrations.Gateway
	}
	if err := migrations.Check(ctx, conn.PgConn(), set); err != nil {
		return err
	}
	missing, err := migrations.Missing(ctx, conn.PgConn(), set)
	if len(missing) > 0 {
		return fmt.Errorf("the schema lacks %d of its objects, such as the %s", len(missing), missing[0])
	}
	return err
}

// readSavedKeys gives o the keys in all folders.
func readSavedKeys(o *rehearsal.Options, folders []string) error {
	c, _ := config.New()
	for _, folder := range folders {
		if _, err := os.Stat(folder); err != nil {
			return err
		}
		var cellKey conf.Secret
		for name, keys := range map[string]*conf.Secret{
			"cell.key":                           &cellKey,
			"encryption.key":                     &c.Broker.ReadKeys,
			"broker/broker.encryption_key":       &c.Broker.ReadKeys,
			"broker/broker.encryption_read_keys": &c.Broker.ReadKeys,
			"gateway/acme.storage_keys":          &c.ACME.StorageKeys,
		} {
			if text, err := textfile.Read(filepath.Join(folder, name)); err == nil {
				*keys += conf.Secret(text) + "\n"
			} else if !errors.Is(err, os.ErrNotExist) {
				return err
			}
		}
		if cellKey != "" {
			key, err := datadir.ParseCellKey([]byte(cellKey.Reveal()))
			if err != nil {
				return fmt.Errorf("%s: %w", filepath.Join(folder, "cell.key"), err)
			}
			o.StorageKeys = append(o.StorageKeys, key.Seed())
		}
	}
	if len(o.StorageKeys) == 0 {
		return errors.New("no folder has the file cell.key")
	}
	acme, err := c.ACMEOptions()
	if err != nil {
		return err
	}
	o.StorageKeys = append(o.StorageKeys, acme.Secrets...)
	o.PayloadKeys, err = c.Broker.Keyring()
	return err
}
