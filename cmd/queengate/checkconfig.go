package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"slices"

	"github.com/queengate/queengate/broker/mesh"
	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/proxy/auth"
)

// runCheckConfig checks the settings of another command as that command would and prints them.
func runCheckConfig(ctx context.Context, in *invocation) error {
	names := []string{}
	for _, c := range commands() {
		names = append(names, c.name)
	}
	if len(in.args) == 0 || !slices.Contains(names, in.args[0]) {
		return usageError{errors.New("usage: queengate check-config COMMAND [flags of the command]")}
	}
	target := in.args[0]
	c, set := config.New()
	req, err := set.Load(target, in.args[1:], in.environ, in.stderr, nil)
	warnSurplus(in.stderr, req.Args, 0)
	if errors.Is(err, flag.ErrHelp) {
		return err
	}
	if err == nil {
		err = checkKeys(c, target)
	}
	if err := errors.Join(err, c.CheckDatabaseTLS(ctx, target)); err != nil {
		return usageError{err}
	}
	return set.Print(in.stdout, target)
}

// checkFlag is checkKeys for --check-config, which also checks a deployment's settings on a machine without its certificate.
func (in *invocation) checkFlag(c *config.Config) error {
	if _, err := os.Stat(c.TLSCert); c.TLSCert != "" && errors.Is(err, os.ErrNotExist) {
		fmt.Fprintf(in.stderr, "warning: tls.cert and tls.key were not checked: %v\n", err)
		without := *c
		without.TLSCert, without.TLSKey = "", ""
		c = &without
	}
	return checkKeys(c, in.command)
}

// checkKeys reads the keys and certificates that the command reads when it starts. It opens no connection.
func checkKeys(c *config.Config, command string) error {
	log := slog.New(slog.DiscardHandler)
	var errs []error
	if command == "gateway" {
		if _, err := datadir.ParseCellKey([]byte(c.Gateway.CellKey.Reveal())); err != nil {
			errs = append(errs, fmt.Errorf("gateway.cell_key = redacted: %w", err))
		}
	}
	switch command {
	case "gateway", "up":
		keys, err := c.Gateway.SessionTokens()
		if err == nil {
			_, err = auth.New(keys)
		}
		errs = append(errs, err)
		_, err = c.ReadCertificates(log)
		errs = append(errs, err)
	case "broker":
		_, err := c.Broker.ReadCellKeys()
		errs = append(errs, err)
		if cfg := c.Mesh.Options(); cfg.Enabled() {
			_, err := mesh.New(log, cfg, command, nil)
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
