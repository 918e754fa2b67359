package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/controlplane/move"
	"github.com/queengate/queengate/controlplane/move/clone"
	"github.com/queengate/queengate/controlplane/move/exportcheck"
	"github.com/queengate/queengate/internal/protocol/movewire"
)

// runImport creates a cluster from an export file. It reads the file twice, so that a damaged one changes nothing.
func runImport(ctx context.Context, in *invocation) error {
	var flags transferFlags
	var as move.Import
	var checkOnly, asCopy bool
	c, err := in.load(func(fs *flag.FlagSet) {
		flags.register(fs, "input")
		fs.StringVar(&as.Tenant, "tenant", "", "`slug` of the tenant, which is created if it is missing; by default that in the file, which must not exist")
		fs.StringVar(&as.Cluster, "cluster", "", "`slug` of the new cluster; by default that in the file")
		fs.StringVar(&as.Plan, "plan", "", "`code` of the new cluster's plan; required unless --check is given")
		fs.StringVar(&as.Cell, "cell", "", "`slug` of the cell; by default the least loaded one")
		fs.BoolVar(&as.HighIDs, "allow-high-ids", false, "accept queue and partition ids above 2^30, which use up ids that the cell shares")
		fs.BoolVar(&asCopy, "as-copy", false, "give the cluster a new identity, so that it can exist beside its original; needs --tenant and --cluster")
		fs.BoolVar(&checkOnly, "check", false, "only verify the file's checksums and messages, and describe it")
	})
	if err != nil {
		return err
	}
	if flags.file == "" {
		return usageError{errors.New("--file is required")}
	}
	if as.Plan == "" && !checkOnly { // whoever wrote the file must not choose the cluster's limits and price
		return usageError{errors.New("--plan is required; --check shows the plan that the file names")}
	}
	checks := []func(*movewire.Chunk) error{exportcheck.Segments}
	if asCopy {
		if as.Tenant == "" || as.Cluster == "" {
			return usageError{errors.New("--as-copy needs --tenant, and a new name in --cluster")}
		}
		rewriter := clone.New()
		checks, as.Clone = append(checks, rewriter.Index), &move.Clone{BrokerTenant: uuid.New(), Rewrite: rewriter.Rewrite}
	}
	file, err := openSeekable(flags.file)
	if err != nil {
		return err
	}
	defer file.Close()
	found, err := move.Verify(file, checks...)
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
	}
	if err != nil {
		return fmt.Errorf("cannot import %s: %w", flags.file, err)
	}
	if checkOnly {
		_, err := fmt.Fprintf(in.stdout, "%s is intact: cluster %q of tenant %q on plan %q, exported at %s\n",
			flags.file, found.Cluster, found.Tenant, found.Plan, found.CreatedAt.Format(time.RFC3339))
		return err
	}
	m, err := flags.openMover(ctx, in, c)
	if err != nil {
		return err
	}
	defer m.Pool.Close()
	ctx, stop := cancelOnHangup(ctx)
	defer stop()
	as.NewTenant, as.BytesPerSec = as.Tenant == "", flags.rate
	as.Tenant, as.Cluster = cmp.Or(as.Tenant, found.Tenant), cmp.Or(as.Cluster, found.Cluster)
	cell, err := m.Import(ctx, file, found, as)
	if err != nil {
		return fmt.Errorf("cannot import %s: %w", flags.file, err)
	}
	tenant := found.BrokerTenant
	if asCopy {
		if tenant = as.Clone.BrokerTenant; as.Clone.Unreadable > 0 {
			fmt.Fprintf(in.stderr, "warning: %d encrypted payloads are corrupt or lack their key, and are unreadable in the copy\n", as.Clone.Unreadable)
		}
	}
	exceeded, err := m.ExceededLimits(ctx, cell, tenant, as.Plan)
	if err != nil {
		fmt.Fprintf(in.stderr, "warning: cannot compare the cluster with the limits of plan %s: %v\n", as.Plan, err)
	}
	for _, line := range exceeded {
		fmt.Fprintf(in.stderr, "warning: the cluster exceeds plan %s: %s\n", as.Plan, line)
	}
	warnOfNewCluster(ctx, in, m.Pool, as.Cluster)
	_, err = fmt.Fprintf(in.stdout, "imported cluster %s of tenant %s into cell %s; it has no API keys or members yet\n", as.Cluster, as.Tenant, cell)
	return err
}

// openSeekable opens a file or standard input. It copies a pipe to a temporary file that has no name, so that nothing stays behind.
func openSeekable(path string) (file *os.File, err error) {
	if file = os.Stdin; path != standardStream {
		if file, err = os.Open(path); err != nil {
			return nil, err
		}
	}
	if at, err := file.Seek(0, io.SeekCurrent); err == nil && at == 0 {
		return file, nil
	}
	defer file.Close()
	copied, err := os.CreateTemp("", "queengate-import-*")
	if err != nil {
		return nil, err
	}
	if err = os.Remove(copied.Name()); err == nil {
		_, err = io.Copy(copied, file)
	}
	if err == nil {
		_, err = copied.Seek(0, io.SeekStart)
	}
	if err != nil {
		return nil, errors.Join(err, copied.Close())
	}
	return copied, nil
}
