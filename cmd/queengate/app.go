package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/dashboard/sdkfiles"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/internal/telemetry/obs"
)

// command is one subcommand. It parses its own arguments, so that each has its own flags and help.
type command struct {
	name, summary string
	run           func(context.Context, *invocation) error
}

func commands() []command {
	return []command{
		{"up", "run everything on this machine, with a private PostgreSQL and a demo tenant", runUp},
		{"test-server", "run a temporary server for the test helpers of the SDKs", runTestServer},
		{"gateway", "run a gateway", runGateway},
		{"broker", "run a broker", runBroker},
		{"migrate", "upgrade the database schemas to this version", runMigrate},
		{"bootstrap", "create a cell, a tenant, its cluster and its first keys", runBootstrap},
		{"operator", "create an operator's login, or recover it", runOperator},
		{"operator-token", "print authorization headers for calling a broker directly", runOperatorToken},
		{"rehearse", "check that a restored backup is whole, without touching production", runRehearse},
		{"reconcile", "compare the control database with the cells after a restore, and repair them", runReconcile},
		{"export", "write a cluster's data to a file", runExport},
		{"import", "create a cluster from a file that export wrote", runImport},
		{"quarantine", "list or replay the messages that a broker's spool has quarantined", runQuarantine},
		{"encrypt-values", "encrypt stored KV values, error texts and trace data with the active key", runEncryptValues},
		{"discard-unreadable", "list or discard the data whose encryption key is lost", runDiscard},
		{"check-config", "check the settings of a command and print them", runCheckConfig},
		{"probe", "check that the gateway or broker with these settings is ready", runProbe},
		{"exec", "run a command with the settings and secrets of a systemd unit", runExec},
	}
}

// invocation is what a subcommand was called with.
type invocation struct {
	command        string
	args, environ  []string
	stdout, stderr io.Writer
}

// usageError is a mistake of the caller: exit status 2.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

// errDone means that the command has done all it was asked for, such as --print-config.
var errDone = errors.New("done")

// app runs the program and returns its exit status: 0 when all went well, 1 after a failure, 2 for a mistake in
// arguments or settings.
func app(ctx context.Context, args, environ []string, stdout, stderr io.Writer) int {
	if len(args) == 0 || args[0] == "help" || args[0] == "-h" || args[0] == "--help" {
		printUsage(stdout)
		warnSurplus(stderr, args, 1)
		return 0
	}
	if args[0] == "version" || args[0] == "--version" {
		fmt.Fprintln(stdout, "queengate", obs.Version())
		warnSurplus(stderr, args, 1)
		return 0
	}
	for _, c := range commands() {
		if c.name == args[0] {
			return status(c.run(ctx, &invocation{c.name, args[1:], environ, stdout, stderr}), stderr)
		}
	}
	fmt.Fprintf(stderr, "queengate: no command %q\n", args[0])
	printUsage(stderr)
	return 2
}

// warnSurplus is for commands that use only their first n arguments, but have always accepted more.
func warnSurplus(stderr io.Writer, args []string, n int) {
	if len(args) > n {
		fmt.Fprintf(stderr, "warning: ignoring the unexpected argument %q and everything after it\n", args[n])
	}
}

// These hints are for an operator whose address is made of Queen's variables, or is shared with other programs.
const (
	noTLSHint = "The same as a setting: `postgres.tls: off` (PG_USE_SSL=false); " +
		"for postgres.control_dsn, `postgres.control_tls: off` (PXDB_USE_SSL=false)."
	unknownCAHint = "The same as a setting: `postgres.tls_ca_file: CA_FILE`; " +
		"for postgres.control_dsn, `postgres.control_tls_ca_file: CA_FILE`."
)

func status(err error, stderr io.Writer) int {
	switch {
	case err == nil, errors.Is(err, errDone), errors.Is(err, flag.ErrHelp):
		return 0
	}
	if code, ok := errors.AsType[exitStatus](err); ok {
		return int(code)
	}
	fmt.Fprintf(stderr, "queengate: %v\n", err)
	if errors.Is(err, pg.ErrNoTLS) {
		fmt.Fprintln(stderr, noTLSHint)
	}
	if errors.Is(err, pg.ErrUnknownCA) {
		fmt.Fprintln(stderr, unknownCAHint)
	}
	var usage usageError
	if errors.As(err, &usage) {
		return 2
	}
	return 1
}

func printUsage(w io.Writer) {
	fmt.Fprint(w, "Queengate, a multi-tenant message-queue service\n\nusage: queengate COMMAND [flags]\n\n")
	for _, c := range commands() {
		fmt.Fprintf(w, "  %-18s %s\n", c.name, c.summary)
	}
	fmt.Fprintf(w, "  %-18s %s\n", "version", "print the version")
	fmt.Fprint(w, "\nqueengate COMMAND -h lists the flags; docs/reference/config.md has all settings.\n")
}

// load reads the settings of the command. It answers --print-config and --check-config itself, with errDone. extra
// declares flags that are no settings and may be nil; only a command with extra takes further arguments.
func (in *invocation) load(extra func(*flag.FlagSet)) (*config.Config, error) {
	c, set := config.New()
	if in.command == "up" {
		c.Gateway.DrainDelay = 0 // clients have no other gateway to go to
		c.Gateway.OfferServer = sdkfiles.Built()
	}
	req, err := set.Load(in.command, in.args, in.environ, in.stderr, extra)
	if errors.Is(err, flag.ErrHelp) {
		return nil, err
	}
	if err == nil && len(req.Args) > 0 {
		err = fmt.Errorf("unexpected argument %q", req.Args[0])
	}
	if err == nil && req.Check {
		err = in.checkFlag(c)
	}
	if req.Check {
		err = errors.Join(err, c.CheckDatabaseTLS(context.Background(), in.command))
	}
	if err != nil {
		return nil, usageError{err}
	}
	c.Inert = req.Inert
	return c, in.answer(set, req)
}

func (in *invocation) answer(set *conf.Set, req conf.Request) error {
	switch {
	case req.Print:
		if err := set.Print(in.stdout, in.command); err != nil {
			return err
		}
		return errDone
	case req.Check:
		for _, v := range req.Inert {
			fmt.Fprintf(in.stdout, "%s has no effect: %s\n", v.Name, v.Instead)
		}
		fmt.Fprintln(in.stdout, "the settings are valid")
		return errDone
	}
	return nil
}
