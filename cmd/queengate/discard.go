package main

import (
	"context"
	"crypto/ed25519"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/cell"
	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/controlplane/secrets"
	"github.com/queengate/queengate/internal/datadir"
)

// discarding is a run of `queengate discard-unreadable`.
type discarding struct {
	config    *config.Config
	out       io.Writer
	dir       *datadir.Dir // the data folder of `up`; nil with the settings of a broker or gateway
	confirmed bool
	found     bool
}

// runDiscard lists what the configured keys cannot decrypt and, with --yes, discards it.
func runDiscard(ctx context.Context, in *invocation) (ended error) {
	d := &discarding{out: in.stdout}
	var messages, storedSecrets bool
	var err error
	d.config, err = in.load(func(fs *flag.FlagSet) {
		fs.BoolVar(&messages, "messages", false, "check encrypted queues; needs a broker's settings, or --data with the folder of up")
		fs.BoolVar(&storedSecrets, "secrets", false, "check the control database; needs a gateway's settings, or --data with the folder of up")
		fs.BoolVar(&d.confirmed, "yes", false, "discard for good what is otherwise only listed")
	})
	if err != nil {
		return err
	}
	if !messages && !storedSecrets {
		return usageError{errors.New("want --messages, --secrets or both")}
	}
	var closeFolder func() error
	if d.dir, closeFolder, err = openFolderOfUp(ctx, d.config); err != nil {
		return err
	}
	defer func() { ended = errors.Join(ended, closeFolder()) }()
	if messages {
		if err := d.discardMessages(ctx); err != nil {
			return err
		}
	}
	if storedSecrets {
		if err := d.discardSecrets(ctx); err != nil {
			return err
		}
	}
	switch {
	case d.confirmed:
		fmt.Fprintln(d.out, "everything that remains is readable")
	case d.found:
		fmt.Fprintln(d.out, "nothing was changed; to discard this for good, add --yes")
	default:
		fmt.Fprintln(d.out, "nothing is unreadable; --yes would only create the missing keys of a data folder")
	}
	return nil
}

func (d *discarding) discardMessages(ctx context.Context) error {
	c := d.config
	queues, keys, err := openQueuesWithKeys(ctx, c, d.dir, "queengate-discard")
	if err != nil {
		return err
	}
	defer queues.Close()
	if err := d.requireStopped(ctx, queues.Pool, "queengate-broker", "queengate-engine"); err != nil {
		return err
	}
	found, err := cell.FindUnreadable(ctx, queues.Pool, keys, d.confirmed)
	if err != nil {
		return err
	}
	for _, u := range found {
		d.found = true
		fmt.Fprintf(d.out, "queue %q of %s: %d messages, %d dead letters, %d timers, %d stream states\n",
			u.Queue, u.Tenant, u.Messages, u.DeadLetters, u.Timers, u.StreamStates)
	}
	values, err := cell.FindUnreadableValues(ctx, queues.Pool, keys, d.confirmed)
	if err != nil {
		return err
	}
	for _, counts := range values {
		d.found = true
		fmt.Fprintf(d.out, "cluster %s: %d KV values, error texts and trace events\n", counts.Tenant, counts.Selected)
	}
	if d.confirmed && c.Broker.EncryptionKey == "" {
		return createEncryptionKey(d.dir)
	}
	return nil
}

func (d *discarding) discardSecrets(ctx context.Context) error {
	c := d.config
	control, err := openPool(ctx, "postgres.control_dsn", c.ControlDatabase().Conn(), 2, "queengate-discard")
	if err != nil {
		return err
	}
	defer control.Close()
	if err := d.requireStopped(ctx, control, "queengate-gateway"); err != nil {
		return err
	}
	cellKey, err := d.cellKey()
	if err != nil {
		return err
	}
	keys, err := storageKeys(c, cellKey)
	if err != nil {
		return err
	}
	for _, kind := range secrets.Kinds {
		_, unreadable, err := kind.Scan(ctx, control, keys)
		if err != nil {
			return fmt.Errorf("read %s: %w", kind.What, err)
		}
		for _, v := range unreadable {
			d.found = true
			fmt.Fprintf(d.out, "%s: %s\n", kind.What, v.Name)
			if !d.confirmed {
				continue
			}
			if err := kind.Discard(ctx, control, keys, v); err != nil {
				return fmt.Errorf("discard %s: %w", v.Name, err)
			}
		}
	}
	return nil
}

// requireStopped refuses --yes while one of these applications uses the database. A server that runs has passed the check of
// its keys, so it can probably read what this command cannot.
func (d *discarding) requireStopped(ctx context.Context, pool *pgxpool.Pool, applications ...string) error {
	if !d.confirmed {
		return nil
	}
	connected, err := connectedServers(ctx, pool, applications...)
	if err != nil {
		return err
	}
	if connected != "" {
		return fmt.Errorf("running servers may have the missing key: %s; copy their keys, or stop them to discard the data", connected)
	}
	return nil
}

// cellKey returns the key that the gateway will start with, or nil if `up` has none and nothing is to be changed.
func (d *discarding) cellKey() (ed25519.PrivateKey, error) {
	if d.dir == nil {
		key, err := datadir.ParseCellKey([]byte(d.config.Gateway.CellKey.Reveal()))
		if err != nil {
			return nil, usageError{fmt.Errorf("gateway.cell_key: %w; run this with a gateway's settings, or with --data", err)}
		}
		return key, nil
	}
	if d.confirmed {
		return d.dir.EnsureCellKey()
	}
	key, err := datadir.CellKey(d.dir.Path())
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	return key, err
}
