package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/reconcile"
)

// differencesRemain is the exit status when the databases still disagree.
const differencesRemain exitStatus = 3

// repairs are the flags of `queengate reconcile`.
type repairs struct {
	deletions             bool
	wipe, attach          uuid.UUID
	tenant, cluster, plan string
}

// runReconcile lists the differences between the control database and the cells, and makes the repairs that were asked for.
func runReconcile(ctx context.Context, in *invocation) error {
	var want repairs
	var keyFile string
	c, err := in.load(func(fs *flag.FlagSet) {
		fs.StringVar(&keyFile, "cell-key", "", "`file` with the cell's private key; without one, that of the settings or the data folder")
		fs.BoolVar(&want.deletions, "repair", false, "repeat the deletions that a restore has undone")
		fs.TextVar(&want.wipe, "wipe", uuid.Nil, "delete the orphaned data with this `id` for good")
		fs.TextVar(&want.attach, "attach", uuid.Nil, "create a cluster for the orphaned data with this `id`")
		fs.StringVar(&want.tenant, "tenant", "", "with --attach: `slug` of the tenant, which is created if it is missing")
		fs.StringVar(&want.cluster, "cluster", "", "with --attach: `slug` of the new cluster")
		fs.StringVar(&want.plan, "plan", "", "with --attach: `code` of the new cluster's plan")
	})
	if err != nil {
		return err
	}
	if err := want.check(); err != nil {
		return usageError{err}
	}
	r := &reconcile.Reconciler{}
	if r.Key, err = findCellKey(c, keyFile); err != nil {
		return usageError{err}
	}
	if r.Brokers, err = c.Gateway.BrokersByCell(); err != nil {
		return usageError{err}
	}
	if r.Control, err = openControlPool(ctx, c, 2, "queengate-reconcile"); err != nil {
		return err
	}
	defer r.Control.Close()

	found, err := r.Compare(ctx)
	for _, id := range []uuid.UUID{want.wipe, want.attach} {
		if id != uuid.Nil && !slices.ContainsFunc(found, func(d reconcile.Difference) bool { return d.Kind == reconcile.Orphaned && d.Stored.ID == id }) {
			return errors.Join(fmt.Errorf("%s is not listed as orphaned data; nothing was changed", id), err)
		}
	}
	remaining := 0
	for _, d := range found {
		advice := describeDifference(in.stdout, d)
		done, repairErr := want.apply(ctx, r, d)
		if repairErr != nil {
			err = errors.Join(err, fmt.Errorf("cannot repair %s: %w", d.Stored.ID, repairErr))
		}
		if done == "" || repairErr != nil {
			done = advice
			remaining++
		}
		fmt.Fprintf(in.stdout, "  %s\n", done)
	}
	if err != nil {
		return err
	}
	if remaining > 0 {
		return differencesRemain
	}
	fmt.Fprintln(in.stdout, "the control database and the cells agree")
	return nil
}

func (w *repairs) check() error {
	names := []string{w.tenant, w.cluster, w.plan}
	switch {
	case w.attach == uuid.Nil && slices.Max(names) != "":
		return errors.New("--tenant, --cluster and --plan need --attach")
	case w.attach != uuid.Nil && slices.Contains(names, ""):
		return errors.New("--attach needs --tenant, --cluster and --plan")
	case w.attach != uuid.Nil && w.attach == w.wipe:
		return errors.New("--attach and --wipe name the same data")
	}
	return nil
}

// apply makes the repair that was asked for, if any, and describes it.
func (w *repairs) apply(ctx context.Context, r *reconcile.Reconciler, d reconcile.Difference) (done string, err error) {
	switch orphaned := d.Kind == reconcile.Orphaned; {
	case orphaned && d.Stored.ID == w.attach:
		return "attached as cluster " + w.cluster + "; it has no keys or members yet", r.Attach(ctx, d, w.tenant, w.cluster, w.plan)
	case orphaned && d.Stored.ID == w.wipe, d.Kind == reconcile.DeletedData && w.deletions:
		return "wiped", r.Wipe(ctx, d)
	case d.Kind == reconcile.DeletedCluster && w.deletions:
		return "gateways will finish the deletion; if the whole tenant was deleted, also run: queenctl tenants delete " + d.Tenant, r.FinishDeletion(ctx, d)
	}
	return "", nil
}

// describeDifference prints a difference and returns how to repair it.
func describeDifference(w io.Writer, d reconcile.Difference) (advice string) {
	data := fmt.Sprintf("%d bytes, queues %q", d.Stored.RetainedBytes, d.Stored.Queues)
	var what string
	switch d.Kind {
	case reconcile.Orphaned:
		what, advice = "no cluster owns this data ("+data+")", "keep it with --attach ID --tenant SLUG --cluster SLUG --plan CODE, or delete it with --wipe ID"
	case reconcile.DeletedData:
		what, advice = "the cell has data of a deleted cluster ("+data+")", "delete it with --repair"
		if d.Cluster != "" {
			what = fmt.Sprintf("the cell has data of the deleted cluster %s (%s)", d.Cluster, data)
		}
	case reconcile.DeletedCluster:
		what, advice = fmt.Sprintf("the cell has deleted cluster %s of tenant %s", d.Cluster, d.Tenant), "finish the deletion with --repair"
	case reconcile.Misplaced:
		what, advice = fmt.Sprintf("cluster %s belongs to another cell (%s)", d.Cluster, data), "check that each cell's brokers use that cell's database"
	}
	fmt.Fprintf(w, "%s %s in cell %s: %s\n", d.Kind, d.Stored.ID, d.Cell, what)
	return advice
}
