package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/cmd/queenctl/internal/manifest"
	"github.com/queengate/queengate/cmd/queenctl/internal/yamlfile"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

const exportHelp = "Print plans, tenants, issuers, clusters and their contents as YAML"

// fileFlags are the flags that apply and diff share.
type fileFlags struct {
	paths   []string
	cluster string
	skip    []string
}

func (f *fileFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringArrayVarP(&f.paths, "file", "f", nil, "YAML `file`, or - for standard input (repeatable)")
	cmd.Flags().StringVar(&f.cluster, "cluster", "", "only the lists of this `cluster`, which also stands for a missing slug")
	cmd.Flags().StringSliceVar(&f.skip, "skip", nil, "leave out these `lists` of all clusters: queues, schedules, keys or members")
	must(cmd.MarkFlagRequired("file"))
}

func (a *app) exportCommand() *cobra.Command {
	var (
		cluster string
		exact   bool
	)
	cmd := command(a.server(wire.TokenScopeConfigurationRead), "export", exportHelp,
		func(ctx context.Context, s *manifest.Server, _ []string) error {
			document, err := s.Export(ctx, cluster, exact)
			if err := a.printDocument(document, err); err != nil {
				return err
			}
			return document.Incomplete
		})
	cmd.Flags().StringVar(&cluster, "cluster", "", "only the queues, schedules and keys of this `cluster`")
	cmd.Flags().BoolVar(&exact, "exact", false, "write a file with 'exact: true', which leaves out defaults")
	return cmd
}

func (a *app) diffCommand() *cobra.Command {
	var (
		files    fileFlags
		exitCode bool
	)
	cmd := command(a.server(wire.TokenScopeConfigurationRead), "diff", "Check a file and show what apply would change", func(ctx context.Context, s *manifest.Server, _ []string) error {
		changes, err := a.diff(ctx, s, files)
		if err != nil {
			return err
		}
		if err := cmp.Or(a.printChanges(changes), manifest.Unresolved(changes, false)); err != nil || len(changes) == 0 || !exitCode {
			return err
		}
		return errDiffers
	})
	files.register(cmd)
	cmd.Flags().BoolVar(&exitCode, "exit-code", true, "exit with status 3 if there are changes")
	return cmd
}

func (a *app) applyCommand() *cobra.Command {
	var (
		files       fileFlags
		secretsFile string
	)
	cmd := command(a.server(wire.TokenScopeConfiguration), "apply", "Create and update whatever differs from a file", func(ctx context.Context, s *manifest.Server, _ []string) error {
		changes, err := a.diff(ctx, s, files)
		if err != nil {
			return err
		}
		if a.json { // the one JSON value comes last, also after a failure, with the secrets of the keys created so far
			return errors.Join(a.apply(ctx, changes, secretsFile), a.printChanges(changes))
		}
		if err := a.printChanges(changes); err != nil {
			return err
		}
		return a.apply(ctx, changes, secretsFile)
	})
	files.register(cmd)
	cmd.Flags().StringVar(&secretsFile, "secrets-file", "",
		"append new keys' secrets and invitations' links to this `file` as JSON Lines; needed without a terminal")
	return cmd
}

// server connects to the service. An operator reaches a cluster's queues and schedules with a token of this scope.
func (a *app) server(scope string) func() (*manifest.Server, error) {
	return func() (*manifest.Server, error) {
		api, err := a.controlClient(true)
		if err != nil {
			return nil, err
		}
		t, h, err := a.connect()
		if err != nil {
			return nil, err
		}
		if t.OperatorKey != "" {
			t = target{URL: cmp.Or(t.URL, t.AdminURL)}
		}
		err = a.readKey(&t)
		s := &manifest.Server{Control: api, APIKey: t.Key, Notef: a.notef}
		s.Queues = func(cluster string) (*client.Client, error) {
			options := a.clientOptions(t, h)
			if s.APIKey == "" {
				options.Token = clusterTokens(api, cluster, scope)
			}
			return client.New(options)
		}
		return s, err
	}
}

// clusterTokens returns an operator's credential for a cluster's queues, and renews it halfway through its life. The result
// is not safe for concurrent use.
func clusterTokens(api *control.Client, cluster, scope string) func(context.Context) (string, error) {
	var (
		current wire.SessionToken
		renewal time.Time
	)
	return func(ctx context.Context) (_ string, err error) {
		if now := time.Now(); !now.Before(renewal) {
			current, err = api.ScopedClusterToken(ctx, cluster, scope)
			renewal = now.Add(time.Duration(current.ExpiresIn) * time.Second / 2)
		}
		return current.Token, err
	}
}

func (a *app) diff(ctx context.Context, s *manifest.Server, files fileFlags) ([]*manifest.Change, error) {
	var wanted manifest.File
	switch {
	case files.cluster != "":
		wanted.OwnCluster = func() (string, error) { return files.cluster, nil }
	case s.APIKey != "":
		wanted.OwnCluster = sync.OnceValues(func() (string, error) { return s.OwnCluster(ctx) })
	}
	err := a.eachDocument(files.paths, wanted.Add)
	if err == nil && files.cluster != "" {
		err = wanted.Select(files.cluster)
	}
	for _, list := range files.skip {
		err = cmp.Or(err, wanted.Skip(list))
	}
	if err != nil {
		return nil, err
	}
	changes, err := s.Diff(ctx, &wanted)
	if !isTerminal(a.stdout) { // a log has more readers than a payload
		manifest.WithholdPayloads(changes)
	}
	return changes, err
}

func (a *app) apply(ctx context.Context, changes []*manifest.Change, secretsFile string) (err error) {
	if i := slices.IndexFunc(changes, (*manifest.Change).CreatesSecret); i >= 0 && secretsFile == "" && !isTerminal(a.stdout) {
		return fmt.Errorf("nothing was changed, because the secret of %s would end up in a log: pass --secrets-file FILE", changes[i])
	}
	if err := a.confirmRisks(changes); err != nil {
		return err
	}
	var secrets *os.File
	if secretsFile != "" { // opened first, so that a wrong path costs no secret
		if secrets, err = appendPrivate(secretsFile); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, secrets.Close()) }()
	}
	ctx, stop := interruptible(ctx)
	defer stop()
	applied := 0
	err = manifest.Apply(ctx, changes, func(c *manifest.Change) error {
		if !c.Applied {
			a.notef("Error: %s; skipping the rest of its cluster.", c.Error)
			return nil
		}
		applied++
		return a.deliverSecret(c, secrets)
	})
	if err == nil && len(changes) > 0 {
		a.notef("Applied %s.", count(applied, "change"))
	}
	return cmp.Or(err, manifest.Unresolved(changes, true))
}

func (a *app) confirmRisks(changes []*manifest.Change) error {
	var risky []string
	for _, c := range changes {
		if len(c.Risks) > 0 {
			risky = append(risky, fmt.Sprintf("%s, which %s", c, c.Risks[0]))
		}
	}
	if risky == nil {
		return nil
	}
	return a.confirm("change "+strings.Join(risky, "; and "), "apply")
}

// deliverSecret writes the secret of a new key or invitation, if c has one, to a file or else to standard output.
func (a *app) deliverSecret(c *manifest.Change, file *os.File) (err error) {
	switch {
	case c.Secret == "":
	case file != nil:
		err = json.NewEncoder(file).Encode(map[string]string{"cluster": c.Cluster, "name": c.Name, "public_id": c.PublicID, "secret": c.Secret})
		c.Secret = ""
	case !a.json:
		err = a.printf(nil, "Secret of %s, shown only once: %s", c, c.Secret)
	}
	switch {
	case err == nil:
		return nil
	case c.PublicID == "":
		return fmt.Errorf("cannot write the link of %s: %w; invite them again in the dashboard", c, err)
	}
	return fmt.Errorf("cannot write the secret of %s: %w; get another with 'queenctl keys rotate %s %s'", c, err, c.Cluster, c.PublicID)
}

func (a *app) printChanges(changes []*manifest.Change) error {
	if len(changes) == 0 {
		return a.printf(changes, "No changes.")
	}
	var rows []row
	for _, c := range changes {
		sign, remark := "~ ", ""
		switch {
		case c.Unlisted:
			sign, remark = "? ", "Not in the file: list it, delete it by hand, or use ignore_unlisted"
			if c.PublicID != "" {
				remark = fmt.Sprintf("Not in the file: list it, run 'queenctl keys revoke %s %s', or use ignore_unlisted", c.Cluster, c.PublicID)
			}
		case c.Error != "":
			sign, remark = "! ", "Cannot be compared: "+c.Error
		case c.Blocked != "":
			sign, remark = "! ", "Cannot be applied: "+c.Blocked
		case c.New:
			sign = "+ "
		}
		rows = append(rows, slices.Concat([]row{{sign + c.String()}}, fieldRows(c.Fields), previewRows(c.Preview))...)
		for _, risk := range c.Risks {
			rows = append(rows, row{"  Needs consent: " + risk})
		}
		if remark != "" {
			rows = append(rows, row{"  " + remark})
		}
	}
	return a.print(changes, rows...)
}

func fieldRows(fields []manifest.FieldChange) (rows []row) {
	for _, f := range fields {
		rows = append(rows, row{"    " + f.Field, strings.TrimPrefix(f.From+" -> "+f.To, " -> ")})
	}
	return rows
}

// printDocument prints the results of an export as YAML, or with --json as JSON.
func (a *app) printDocument(document any, err error) error {
	if err != nil {
		return err
	}
	if a.json {
		return a.printJSON(document)
	}
	text, err := yamlfile.Encode(document)
	if len(text) > maxDocumentBytes {
		a.notef("Warning: the export is larger than the %s that apply reads; use --exact or --cluster.", parse.FormatBytes(maxDocumentBytes))
	}
	if err == nil {
		_, err = a.stdout.Write(text)
	}
	return err
}
