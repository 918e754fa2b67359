package main

import (
	"context"
	"crypto/ed25519"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/internal/settings/textfile"
	"github.com/queengate/queengate/wire"
)

// maxOperatorTTL bounds how long a token is good: it cannot be withdrawn but with the cell's key.
const maxOperatorTTL = 12 * time.Hour

// runOperatorToken prints the headers with which an operator asks a broker in tenancy mode, for `curl -H @-`.
func runOperatorToken(_ context.Context, in *invocation) error {
	var keyFile, cell, tenant, access string
	ttl := 10 * time.Minute
	c, err := in.load(func(fs *flag.FlagSet) {
		fs.StringVar(&keyFile, "cell-key", "", "`file` with the cell's private key; without one, that of the settings or the data folder")
		fs.StringVar(&cell, "cell", demoCell, "`slug` of the cell")
		fs.StringVar(&tenant, "tenant", "", "`id` of the tenant to act as (broker_tenant of bootstrap); omit for cell-wide routes")
		fs.StringVar(&access, "access", wire.AccessAdmin.String(), "`level`: admin, or internal for the routes that gateways use")
		fs.Func("ttl", "`duration` for which the token is valid (default 10m)", func(text string) (err error) {
			ttl, err = conf.ParseDuration(text)
			return err
		})
	})
	if err != nil {
		return err
	}
	if ttl < time.Second || ttl > maxOperatorTTL {
		return usageError{fmt.Errorf("--ttl = %v: want 1s to %v", ttl, maxOperatorTTL)}
	}
	claims := wire.CellClaims{Subject: "operator", Expires: time.Now().Add(ttl)}
	claims.Access, err = wire.ParseAccess(access)
	if err != nil || claims.Access != wire.AccessAdmin && claims.Access != wire.AccessInternal {
		return usageError{fmt.Errorf("--access = %q: want admin or internal", access)}
	}
	if tenant != "" {
		if claims.Tenant, err = uuid.Parse(tenant); err != nil {
			return usageError{fmt.Errorf("--tenant = %q: want a UUID", tenant)}
		}
	}
	key, err := findCellKey(c, keyFile)
	if err != nil {
		return usageError{err}
	}
	token, err := wire.SignCell(key, cell, claims, time.Now())
	if err != nil {
		return err
	}
	return printHeaders(in.stdout, token, claims.Tenant)
}

// configuredCellKey returns the key in the data folder or gateway.cell_key. The setting outranks a folder that is only the default.
func configuredCellKey(c *config.Config, folder string) (ed25519.PrivateKey, error) {
	key, err := datadir.CellKey(folder)
	if c.Gateway.CellKey != "" && (c.Data == "" || c.Data == config.DataOff || errors.Is(err, os.ErrNotExist)) {
		return datadir.ParseCellKey([]byte(c.Gateway.CellKey.Reveal()))
	}
	return key, err
}

// findCellKey reads the cell's private key from file if one is named, else from the settings or the data folder.
func findCellKey(c *config.Config, file string) (ed25519.PrivateKey, error) {
	key, err := configuredCellKey(c, c.DataDir())
	if file != "" {
		var text []byte
		if text, err = textfile.Read(file); err == nil {
			key, err = datadir.ParseCellKey(text)
		}
	}
	if errors.Is(err, os.ErrNotExist) {
		err = fmt.Errorf("cannot find the cell key: run this with a gateway's settings, or pass --cell-key, or --data with the folder of `up`: %w", err)
	}
	return key, err
}

func printHeaders(w io.Writer, token string, tenant uuid.UUID) error {
	_, err := fmt.Fprintf(w, "Authorization: Bearer %s\n", token)
	if err == nil && tenant != uuid.Nil {
		_, err = fmt.Fprintf(w, "%s: %s\n", wire.HeaderTenant, tenant)
	}
	return err
}
