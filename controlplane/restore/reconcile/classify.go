package reconcile

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/wire"
)

// Kind says how the databases disagree about a broker tenant.
type Kind string

const (
	// Orphaned data belongs to no cluster. Only the operator knows whether to attach or wipe it.
	Orphaned Kind = "orphaned"
	// DeletedData is data of a cluster that was deleted, perhaps by mistake.
	DeletedData Kind = "deleted-data"
	// DeletedCluster is a cluster that the control database offers although a cell has deleted it.
	DeletedCluster Kind = "deleted-cluster"
	// Misplaced data belongs to a cluster of another cell.
	Misplaced Kind = "misplaced"
	// Conflict is a copy outside the cluster's cell that is not known to be older than the one in it.
	Conflict Kind = "conflict"
	// WrongCell is the newest copy of a cluster whose own cell has given it up or lost it.
	WrongCell Kind = "wrong-cell"
	// Missing is a cluster whose cell lacks the data that a move or import brought, or has given it up.
	Missing Kind = "missing"
	// Interrupted is a cell in the middle of a move, export or import that no job will finish.
	Interrupted Kind = "interrupted"
	// Moving is a cluster that cannot be compared because its job is running.
	Moving Kind = "moving"
)

// Difference is one disagreement. Tenant and Cluster are slugs, or empty where unknown.
type Difference struct {
	Kind            Kind
	Cell            string
	Tenant, Cluster string
	Stored          wire.StoredTenant
	Problem, Advice string
	Wipeable        bool // Wipe accepts it
	Attachable      bool // Attach accepts it

	owner    owner
	here     replica
	replicas []replica // in all cells that were read
}

// replica is what one cell has of a broker tenant, which may be nothing.
type replica struct {
	movewire.Copy
	cell   *cell
	stored wire.StoredTenant
	known  int64 // the last arrival in this cell that the control database records
}

func (r replica) partial() bool { return r.State == "incoming" || r.State == "clearing" }
func (r replica) hasData() bool { return r.stored.HasData || r.Parked }
func (r replica) lost() bool    { return r.Version() < r.known }

// served reports a copy that the cell received or was assigned, as opposed to one in a backup of another cell.
func (r replica) served() bool { return r.known > 0 && r.Version() == r.known }

// closed reports a deletion in the cell that no import has superseded.
func (r replica) closed() bool { return r.stored.Closed && !r.partial() && r.State != "ready" }

// complete reports a copy that the cell serves or could serve.
func (r replica) complete() bool {
	return !r.closed() && !r.Incomplete() && (r.hasData() || !r.Settled() || r.Arrived > 0)
}

func (r replica) contents() string {
	if r.Parked {
		return "paused by a move"
	}
	return fmt.Sprintf("%d bytes, queues %q", r.stored.RetainedBytes, r.stored.Queues)
}

// comparison finds the differences of one broker tenant.
type comparison struct {
	owner    owner
	replicas []replica
	allRead  bool // no cell failed to respond
	found    []Difference
}

func (c *comparison) add(kind Kind, r replica, advice, format string, args ...any) *Difference {
	unowned := kind == Orphaned || kind == DeletedData
	c.found = append(c.found, Difference{
		Kind: kind, Cell: r.cell.slug, Tenant: c.owner.Tenant, Cluster: c.owner.Cluster, Stored: r.stored, Problem: fmt.Sprintf(format, args...),
		Advice: advice, Wipeable: unowned, Attachable: unowned && c.owner.ID == nil, owner: c.owner, here: r, replicas: c.replicas,
	})
	return &c.found[len(c.found)-1]
}

func (c *comparison) run() []Difference {
	o := c.owner
	if o.Job != nil {
		c.add(Moving, replica{cell: &cell{slug: o.JobCell}, stored: wire.StoredTenant{ID: o.BrokerTenant}},
			"run this command again after: queenctl moves wait "+o.Job.String(), "a move, export or import of its data is in progress")
		return c.found
	}
	live := o.ID != nil && !o.Deleting
	for _, r := range c.replicas {
		switch home := r.cell.slug == o.Cell; {
		case live && home, r.cell.rescue && r.partial():
		case r.partial():
			c.add(Interrupted, r, "delete it with --repair", "a move or import has left an incomplete copy")
		case r.closed() && r.hasData() && !home:
			c.addDeletedData(r)
		case live || !r.complete() || !r.hasData() && r.Settled():
		case o.Cluster == "" || r.Version() > o.Latest: // an arrival that the control database never saw outlives any deletion in it
			c.add(Orphaned, r, c.adviceForUnowned(r), "no cluster owns this data (%s)", r.contents())
		case !home:
			c.addDeletedData(r)
		}
	}
	if live {
		c.compareCluster()
	}
	return c.found
}

func (c *comparison) addDeletedData(r replica) {
	name := "a deleted cluster"
	if c.owner.Cluster != "" {
		name = "the deleted cluster " + c.owner.Cluster
	}
	if r.closed() {
		name += ", whose deletion had already begun here"
	}
	c.add(DeletedData, r, c.adviceForUnowned(r), "the cell has data of %s (%s)", name, r.contents())
}

func (c *comparison) adviceForUnowned(r replica) string {
	advice := "keep it with --attach ID --tenant SLUG --cluster SLUG --plan CODE"
	if c.owner.Deleting {
		advice = "wait until the deletion has finished, then " + advice
	} else if c.owner.ID != nil {
		advice = "cell " + c.owner.Cell + " serves the cluster again, so these remains cannot be attached"
	}
	if !r.cell.rescue {
		advice += "; it may be the only copy, so use --wipe ID only if nobody needs it"
	}
	return advice
}

// compareCluster checks that a cluster's cell serves its newest copy, and that no other cell has one.
func (c *comparison) compareCluster() {
	var home replica
	var others, deleted []replica
	for _, r := range c.replicas {
		switch {
		case r.cell.slug == c.owner.Cell:
			home = r
		case r.complete():
			others = append(others, r)
		case r.closed():
			deleted = append(deleted, r)
		}
	}
	slices.SortStableFunc(others, func(a, b replica) int { return cmp.Compare(b.Version(), a.Version()) })
	switch {
	case home.cell == nil:
		c.addMisplaced(others, "which is dead or did not respond")
	case home.complete():
		c.compareCopies(home, others)
	default:
		c.findData(home, others, deleted)
	}
}

func (c *comparison) addMisplaced(copies []replica, why string) {
	for _, r := range copies {
		c.add(Misplaced, r, "check that each cell's brokers use that cell's database; to serve this copy, use --assign ID --cell "+r.cell.slug,
			"cluster %s belongs to cell %s, %s (%s)", c.owner.Cluster, c.owner.Cell, why, r.contents())
	}
}

func (c *comparison) addMissing(home replica) {
	has := "has no data of cluster " + c.owner.Cluster
	if home.complete() {
		has = fmt.Sprintf("lacks the data that the last move or import of cluster %s brought, and has other data (%s)", c.owner.Cluster, home.contents())
	}
	c.add(Missing, home, "restore or register a cell that has the data, or accept the loss with --assign ID --cell "+home.cell.slug, "the cell %s", has)
}

// compareCopies handles a cluster whose cell has a complete copy.
func (c *comparison) compareCopies(home replica, others []replica) {
	// A copy that is ready can be that of a move which was then aborted.
	current := !home.lost() && (home.State != "ready" || home.Version() == home.known)
	if !current {
		c.addMissing(home)
	}
	contested := false
	for _, r := range others {
		earlier := current && r.Version() < home.Version() && (home.hasData() || !r.hasData())
		switch {
		case r.cell.database == home.cell.database:
			c.add(Misplaced, r, "check that each cell's brokers use that cell's database",
				"cluster %s belongs to cell %s, which uses the same database (%s)", c.owner.Cluster, home.cell.slug, r.contents())
		case current && r.cell.rescue && r.Version() <= home.Version() && !r.served(): // a backup, as expected
		case earlier && (r.Version() < c.owner.Replaced || home.Version() > home.known):
			c.add(Misplaced, r, fmt.Sprintf("save it with: queengate export --cluster %s --cell %s --file FILE; or serve it again with --assign ID --cell %[2]s", c.owner.Cluster, r.cell.slug),
				"cluster %s got its data in cell %s from another copy, so this one may have newer messages (%s)", c.owner.Cluster, home.cell.slug, r.contents()).Wipeable = true
		case earlier:
			c.add(Misplaced, r, "delete this older copy with --wipe ID",
				"cluster %s has moved to cell %s (%s)", c.owner.Cluster, home.cell.slug, r.contents()).Wipeable = true
		default:
			contested = true
			c.add(Conflict, r, fmt.Sprintf("choose the copy to serve with --assign ID --cell %s or --cell %s; the other one is kept", r.cell.slug, home.cell.slug),
				"this copy of cluster %s (%s) may be newer than that in its cell %s (%s)", c.owner.Cluster, r.contents(), home.cell.slug, home.contents())
		}
	}
	if current && !contested && !home.Settled() {
		c.add(Interrupted, home, "let the cell serve it with --repair", "cluster %s is in the middle of a move, export or import that has no job", c.owner.Cluster)
	}
}

// findData handles a cluster whose cell has no complete copy. others has the newest copy first.
func (c *comparison) findData(home replica, others, deleted []replica) {
	newest := home.known
	if len(others) > 0 {
		newest = max(newest, others[0].Version())
	}
	deleted = slices.DeleteFunc(deleted, func(r replica) bool { return r.Version() <= max(newest, home.Version()) })
	if home.closed() && home.Version() >= newest {
		deleted = []replica{home}
	}
	absent := home.Incomplete() || home.closed() || home.lost() || len(others) > 0 && others[0].State == "frozen"
	switch {
	case len(deleted) > 0:
		c.add(DeletedCluster, deleted[0], "finish the deletion with --repair", "the cell has deleted cluster %s of tenant %s", c.owner.Cluster, c.owner.Tenant)
	case !absent: // the cluster is unused, or the cells' databases are mixed up
		c.addMisplaced(others, "which has no data of it")
	case c.allRead && (len(others) == 1 || len(others) > 1 && others[0].Version() > others[1].Version() && others[0].State != "ready"):
		c.add(WrongCell, others[0], "assign the cluster to this cell with --repair",
			"cluster %s is assigned to cell %s, which does not have its data (%s)", c.owner.Cluster, home.cell.slug, others[0].contents())
	default:
		c.addMissing(home)
		c.addMisplaced(others, "which has no data of it")
	}
}
