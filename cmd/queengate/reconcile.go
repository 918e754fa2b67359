package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"

	"github.com/google/uuid"

	"github.com/queengate/queengate/controlplane/restore/reconcile"
)

// differencesRemain is the exit status when the databases still disagree.
const differencesRemain exitStatus = 3

// repairs are the flags of `queengate reconcile`.
type repairs struct {
	automatic             bool
	wipe, attach, assign  uuid.UUID
	cell                  string
	tenant, cluster, plan string
}

// runReconcile lists the differences between the control database and the cells, and makes the repairs that were asked for.
func runReconcile(ctx context.Context, in *invocation) error {
	var want repairs
	var keyFile, lostEpoch string
	r := &reconcile.Reconciler{}
	c, err := in.load(func(fs *flag.FlagSet) {
		fs.StringVar(&keyFile, "cell-key", "", "`file` with the cell's private key; without one, that of the settings or the data folder")
		fs.BoolVar(&want.automatic, "repair", false, "make the repairs that need no decision; none deletes the only copy of a cluster")
		fs.BoolVar(&r.TakeOver, "take-over", false,
			"declare that this control database is production: the cells serve it, and it sends webhooks and email")
		fs.StringVar(&lostEpoch, "confirm-loss", "", "tell the tenants that the listed epoch `CELL@TIME` has undone their writes")
		fs.TextVar(&want.wipe, "wipe", uuid.Nil, "delete the orphaned, deleted or misplaced data with this `id` for good")
		fs.TextVar(&want.assign, "assign", uuid.Nil, "serve the cluster with this `id` from --cell, with the data that the cell has")
		fs.StringVar(&want.cell, "cell", "", "`slug` of the cell to which --assign, --attach or --wipe applies")
		fs.TextVar(&want.attach, "attach", uuid.Nil, "create a cluster for the orphaned or deleted data with this `id`")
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
	defer r.Close()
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

	found, unread := r.Compare(ctx)
	if err := want.checkListed(found); err != nil {
		return errors.Join(err, unread)
	}
	if lostEpoch != "" {
		if err := r.ConfirmLoss(ctx, lostEpoch); err != nil {
			return errors.Join(fmt.Errorf("--confirm-loss: %w", err), unread)
		}
	}
	// A repair can change the other differences of its data, so they are compared again before the next one.
	tried := map[string]bool{}
	for {
		changed := map[uuid.UUID]bool{}
		for _, d := range found {
			id := d.Stored.ID
			if changed[id] || tried[title(d)] {
				continue
			}
			attaching := want.attaches(d)
			done, repairErr := want.apply(ctx, r, d)
			if done == "" && repairErr == nil {
				continue
			}
			changed[id], tried[title(d)] = true, true
			if repairErr != nil {
				err = errors.Join(err, fmt.Errorf("cannot repair %s: %w", id, repairErr))
				continue
			}
			printDifference(in.stdout, d, done)
			if attaching {
				warnOfNewCluster(ctx, in, r.Control, want.cluster)
			}
		}
		if len(changed) == 0 {
			break
		}
		found, unread = r.Compare(ctx)
	}
	for _, d := range found {
		printDifference(in.stdout, d, d.Advice)
	}
	notices, noticesErr := r.Notices(ctx)
	for _, n := range notices {
		fmt.Fprintf(in.stdout, "%s\n  %s\n", n.Text, n.Advice)
	}
	if err := errors.Join(unread, err, noticesErr); err != nil {
		return err
	}
	if len(found) > 0 {
		return differencesRemain
	}
	fmt.Fprintln(in.stdout, "the control database and the cells agree")
	return nil
}

func title(d reconcile.Difference) string {
	return fmt.Sprintf("%s %s in cell %s", d.Kind, d.Stored.ID, d.Cell)
}

func printDifference(w io.Writer, d reconcile.Difference, note string) {
	fmt.Fprintf(w, "%s: %s\n  %s\n", title(d), d.Problem, note)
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
	case w.assign != uuid.Nil && w.assign == w.wipe:
		return errors.New("--assign and --wipe name the same data")
	case w.assign != uuid.Nil && w.cell == "":
		return errors.New("--assign needs --cell")
	case w.cell != "" && w.assign == uuid.Nil && w.attach == uuid.Nil && w.wipe == uuid.Nil:
		return errors.New("--cell needs --assign, --attach or --wipe")
	}
	return nil
}

func (w *repairs) names(id uuid.UUID, d reconcile.Difference) bool {
	return id != uuid.Nil && d.Stored.ID == id && (w.cell == "" || w.cell == d.Cell)
}

func (w *repairs) wipes(d reconcile.Difference) bool { return w.names(w.wipe, d) && d.Wipeable }

func (w *repairs) attaches(d reconcile.Difference) bool {
	return w.names(w.attach, d) && d.Attachable
}

func (w *repairs) assigns(d reconcile.Difference) bool {
	return w.assign != uuid.Nil && d.Stored.ID == w.assign && d.Assignable(w.cell)
}

// checkListed fails unless each id names a difference that allows its repair.
func (w *repairs) checkListed(found []reconcile.Difference) error {
	for _, f := range []struct {
		id      uuid.UUID
		applies func(reconcile.Difference) bool
		what    string
	}{{w.wipe, w.wipes, "orphaned, deleted or misplaced data that can be wiped"}, {w.attach, w.attaches, "orphaned data, or as data of a cluster whose deletion has finished"}} {
		first := slices.IndexFunc(found, f.applies)
		if f.id != uuid.Nil && first < 0 {
			return fmt.Errorf("%s is not listed as %s; nothing was changed", f.id, f.what)
		} else if slices.ContainsFunc(found[first+1:], f.applies) {
			return fmt.Errorf("%s is listed in several cells, so name one with --cell; nothing was changed", f.id)
		}
	}
	if w.assign != uuid.Nil && !slices.ContainsFunc(found, w.assigns) {
		return fmt.Errorf("%s is not listed as a cluster that cell %s can serve; nothing was changed", w.assign, w.cell)
	}
	return nil
}

// apply makes the repair that was asked for, if any, and describes it. An id is used once.
func (w *repairs) apply(ctx context.Context, r *reconcile.Reconciler, d reconcile.Difference) (done string, err error) {
	switch {
	case w.attaches(d):
		w.attach = uuid.Nil
		return "attached as cluster " + w.cluster + "; it has no keys or members yet", r.Attach(ctx, d, w.tenant, w.cluster, w.plan)
	case w.wipes(d):
		w.wipe = uuid.Nil
		return "wiped", r.Wipe(ctx, d)
	case w.assigns(d):
		w.assign = uuid.Nil
		return "assigned to cell " + w.cell, r.Assign(ctx, d, w.cell)
	case w.automatic && !slices.Contains([]uuid.UUID{w.attach, w.wipe, w.assign}, d.Stored.ID):
		return r.Repair(ctx, d)
	}
	return "", nil
}
