// Command queenctl is the command-line client of Queengate. It works with a cluster's queues through an API key and
// administers the service through an operator key. docs/guides/queenctl.md is its manual.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"regexp"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/internal/version"
)

// Exit statuses other than 0.
const (
	exitFailure = 1
	exitUsage   = 2
	exitDiffers = 3 // diff, and plans diff --exit-code
)

var errDiffers = errors.New("the server differs from the file")

func main() {
	a := &app{stdin: os.Stdin, stdout: os.Stdout, stderr: os.Stderr, getenv: os.Getenv}
	os.Exit(a.run(context.Background(), os.Args[1:]))
}

// app is one invocation: its streams, environment and global flags.
type app struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	getenv         func(string) string

	configFile  string
	contextName string
	overrides   target
	json, yes   bool

	keyFile     *keyFile // nil until a command needs it
	targetNote  sync.Once
	stopWaiting <-chan struct{} // if set, closing it ends the waits for rate limits

	pushRateWaits atomic.Int64 // how often a request has waited for a message or byte rate
}

// run executes a command line and returns the exit status.
func (a *app) run(ctx context.Context, args []string) int {
	root := a.rootCommand()
	root.SetArgs(args)
	parsed := false
	root.PersistentPreRunE = func(cmd *cobra.Command, positional []string) error {
		err := checkCommandLine(cmd, positional)
		parsed = err == nil
		return err
	}
	cmd, err := root.ExecuteContextC(ctx)
	switch {
	case err == nil:
		return 0
	case errors.Is(err, errDiffers):
		return exitDiffers
	case !parsed:
		fmt.Fprintf(a.stderr, "queenctl: %v\nUsage: %s\nRun '%s --help' for details.\n", err, cmd.UseLine(), cmd.CommandPath())
		return exitUsage
	}
	a.notef("queenctl: %v", err)
	return exitFailure
}

func (a *app) rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "queenctl",
		Short: "Work with Queengate's queues and administer its tenants",
		Example: `  export QUEENCTL_URL=https://acme.example.com QUEENCTL_KEY=your-key
  queenctl push queengate-sample '{"id": 1}'
  queenctl tail queengate-sample

  # With a token that another program renews, on a host that clusters share:
  QUEENCTL_CLUSTER=acme queenctl --key-file /run/secrets/token queues list

  # As the operator, on the server:
  queenctl context import /var/lib/queengate/credentials.json`,
		Version:       version.String(),
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.SetFlagErrorFunc(explainNegativeArgument)
	root.SetOut(a.stdout)
	root.SetErr(a.stderr)
	f := root.PersistentFlags()
	f.StringVar(&a.configFile, "config", "", "`file` of saved contexts ($QUEENCTL_CONFIG)")
	f.StringVar(&a.contextName, "context", "", "`name` of the context to use ($QUEENCTL_CONTEXT)")
	for _, s := range a.overrides.settings() {
		if s.help != "" {
			f.StringVar(s.value, s.flag, "", fmt.Sprintf("%s ($%s)", s.help, s.variable()))
		}
	}
	f.BoolVar(&a.json, "json", false, "print JSON instead of text")
	f.BoolVarP(&a.yes, "yes", "y", false, "do not ask for confirmation")
	must(root.RegisterFlagCompletionFunc("context", completion(a.contextNames)))

	section := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title})
		for _, c := range commands {
			c.GroupID = title
		}
		root.AddCommand(commands...)
	}
	section("Messages and queues:", a.pushCommand(), a.tailCommand(), a.workCommand(), a.messagesCommand(), a.timersCommand(), a.schedulesCommand(), a.queuesCommand(), a.groupsCommand(), a.metricsCommand(), a.dlqCommand(), a.ephemeralCommand(), a.streamsCommand())
	section("Key-value store:", a.kvCommand(), a.locksCommand())
	section("Configuration files:", a.applyCommand(), a.diffCommand(), a.exportCommand())
	section("Administration:",
		a.plansCommand(),
		a.tenantsCommand(),
		a.clustersCommand(),
		a.keysCommand(),
		a.usersCommand(),
		a.ownersCommand(),
		a.domainsCommand(),
		a.webhooksCommand(),
		a.operatorWebhooksCommand(),
		a.cellsCommand(),
		a.operatorKeysCommand(),
		a.jobsCommand(), a.movesCommand(),
		a.activityCommand(),
		a.findingsCommand(),
		a.backlogsCommand(),
		a.usageCommand(),
		a.billingCommand(),
		a.refusalCommand(),
		a.auditCommand(),
	)
	root.AddCommand(a.contextCommand(), a.statusCommand(), a.versionCommand())
	return root
}

func (a *app) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version of queenctl", Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return a.printf(map[string]string{"version": version.String()}, "queenctl version %s", version.String())
		},
	}
}

var negativeArgument = regexp.MustCompile(`^unknown shorthand flag: '[\d.]' in (\S+)`)

func explainNegativeArgument(_ *cobra.Command, err error) error {
	if m := negativeArgument.FindStringSubmatch(err.Error()); m != nil {
		return fmt.Errorf("%s was read as a flag: to pass it as an argument, write the flags first, then --, then the arguments", m[1])
	}
	return err
}

// interruptible is for commands that have something to report when they are interrupted. A second signal ends the process,
// unless it comes at once: wrappers such as npm and timeout can deliver one signal twice.
func interruptible(ctx context.Context, extra ...os.Signal) (context.Context, context.CancelFunc) {
	ctx, stop := signal.NotifyContext(ctx, append(extra, os.Interrupt, syscall.SIGTERM)...)
	context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, stop) })
	return ctx, stop
}
