package manifest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/wire"
)

// Server is the service that a file describes.
type Server struct {
	Control *control.Client
	APIKey  string                                       // the key or token of Control if it is a cluster's, or "" for an operator
	Queues  func(cluster string) (*client.Client, error) // must not contact the server, since the cluster may not exist yet
	Notef   func(format string, args ...any)             // reports what is skipped or left alone
}

// differ is one run of Diff.
type differ struct {
	*Server
	changes      []*Change
	omissions    []error             // of the files that are not exact
	changedPlans map[string]planSpec // as they will be
	assigned     map[string]bool     // the plans that get another cluster
	newTenants   map[string]bool

	// These are loaded on first use, so that an operator key needs only the scopes for what the file has.
	plans     func() (map[string]wire.Plan, error)
	cells     func() ([]wire.Cell, error)
	timeZones func() ([]string, error)
}

// troubleError is caused by the state of one tenant or cluster, or by its cell being unavailable. Every other error is a
// mistake in the file, and ends the comparison.
type troubleError struct{ error }

func (e troubleError) Unwrap() error { return e.error }

func trouble(err error) error {
	if err == nil {
		return nil
	}
	return troubleError{err}
}

var errOmissions = errors.New("the values above are set on the server, and since 0.11.0 a file cannot leave them out: " +
	"add them to the file, or put 'exact: true' at its top to reset them")

// Diff checks a file against the server, and returns the changes in the order in which they must be applied.
func (s *Server) Diff(ctx context.Context, f *File) ([]*Change, error) {
	d := &differ{
		Server: s, changes: []*Change{},
		changedPlans: map[string]planSpec{}, assigned: map[string]bool{}, newTenants: map[string]bool{},
		plans:     sync.OnceValues(func() (map[string]wire.Plan, error) { return plansByCode(ctx, s.Control) }),
		cells:     sync.OnceValues(func() ([]wire.Cell, error) { return control.Collect(s.Control.Cells(ctx, largePages())) }),
		timeZones: sync.OnceValues(func() ([]string, error) { return s.Control.TimeZones(ctx) }),
	}
	diff := d.asOperator
	if s.APIKey != "" {
		diff = d.asTenant
	}
	if err := cmp.Or(diff(ctx, f), ctx.Err()); err != nil {
		return nil, err
	}
	for _, err := range d.omissions {
		s.Notef("%v", err)
	}
	if d.omissions != nil {
		return nil, errOmissions
	}
	return d.changes, nil
}

func (d *differ) asOperator(ctx context.Context, f *File) error {
	plans, err := DiffPlans(ctx, d.Control, f)
	if err != nil {
		return err
	}
	for _, p := range plans {
		d.changedPlans[p.Code] = p.wanted
	}
	var live []*tenantSpec
	for _, t := range f.tenants {
		err := d.diffTenant(ctx, t)
		if err == nil {
			live = append(live, t)
		} else if err := d.contain(t.entry, err); err != nil {
			return err
		}
	}
	for _, c := range f.clusters {
		t, err := d.diffCluster(ctx, c)
		if err == nil {
			err = d.diffContents(ctx, c, t)
		}
		if err := d.contain(c.entry, err); err != nil {
			return err
		}
	}
	for _, t := range live { // after the clusters that their rules name, and the queues that their tokens could create
		if err := d.diffIssuers(ctx, t); err != nil {
			return err
		}
	}
	d.addPlans(ctx, plans)
	return d.findUnlisted(ctx, f)
}

func (d *differ) asTenant(ctx context.Context, f *File) error {
	own, err := d.ownCluster(ctx)
	if err != nil {
		return err
	}
	if other := f.beyond(own.Cluster); other != nil {
		if f.bySlug[own.Cluster] == nil {
			return other.errorf("", "this credential is for cluster %s, which an entry without a slug describes; "+
				"anything else needs an operator key", own.Cluster)
		}
		return other.errorf("", "needs an operator key; this credential is for the queues, schedules and keys of %s, "+
			"which --cluster %[1]s selects", own.Cluster)
	}
	return d.diffContents(ctx, f.bySlug[own.Cluster], currentTerms(own))
}

// contain records the trouble of a tenant or cluster, so that the comparison can continue. It returns any other error.
func (d *differ) contain(e *entry, err error) error {
	if _, contained := errors.AsType[troubleError](err); !contained {
		return err
	}
	d.changes = append(d.changes, &Change{Kind: e.kind.name, Name: e.name, Error: err.Error()})
	return nil
}

// block reports a difference that no apply can remove.
func (d *differ) block(c *Change, reason error) {
	c.Blocked, d.changes = reason.Error(), append(d.changes, c)
}

// blockIfTrouble is block for an error that may be a mistake in the file instead, which it returns.
func (d *differ) blockIfTrouble(c *Change, err error) error {
	if _, contained := errors.AsType[troubleError](err); !contained {
		return err
	}
	d.block(c, err)
	return nil
}

// OwnCluster returns the slug of the cluster that APIKey belongs to.
func (s *Server) OwnCluster(ctx context.Context) (string, error) {
	own, err := s.ownCluster(ctx)
	return own.Cluster, err
}

func (s *Server) ownCluster(ctx context.Context) (wire.EffectiveLimits, error) {
	own, err := s.Control.EffectiveLimits(ctx, "")
	if status(err) == http.StatusNotFound {
		err = fmt.Errorf("%w; --url must be a gateway, under a shared host or the cluster's own, not a custom domain", err)
	}
	return own, err
}

// diffContents puts queues before the schedules and keys that could otherwise create them with default options.
func (d *differ) diffContents(ctx context.Context, c *clusterSpec, t terms) error {
	if err := d.contain(c.entry, d.diffQueuesAndSchedules(ctx, c, t)); err != nil {
		return err
	}
	if t.restoring {
		d.enforcePlan(c, t)
	}
	if err := d.contain(c.entry, d.diffKeys(ctx, c, t)); err != nil {
		return err
	}
	return d.contain(c.entry, d.diffMembers(ctx, c, t))
}

func (d *differ) diffQueuesAndSchedules(ctx context.Context, c *clusterSpec, t terms) error {
	if !c.needsQueueAPI() {
		return nil
	}
	api, err := d.Queues(c.name)
	if err != nil {
		return c.wrap("", err)
	}
	if err := d.diffQueues(ctx, api, c, t); err != nil {
		return err
	}
	return d.diffSchedules(ctx, api, c, t)
}

// rateIsZero reports whether a read was refused because the cluster's request rate is 0.
func rateIsZero(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Code == wire.QuotaExceeded
}

func (c *clusterSpec) needsQueueAPI() bool { return c.lists(queueKind) || c.lists(scheduleKind) }

func (c *clusterSpec) lists(k *kind) bool {
	_, listed := c.contents[k]
	return listed || c.complete.has(k.plural())
}

// add appends a change, and decides whether it needs consent.
func (d *differ) add(c *Change, write func(context.Context) error) {
	c.riskUnlessHarmless()
	c.write, d.changes = write, append(d.changes, c)
}

// compare is entry.compare, after it has dealt with the omitted fields whose defaults differ from base. An entry gets those
// defaults if it is exact or new, and is refused otherwise. base is current, or for a new object what the server would store by itself.
func (d *differ) compare(e *entry, current, base, defaults values) (_ *Change, changed values) {
	omitted := entry{source: e.source, kind: e.kind, cluster: e.cluster, name: e.name, values: maps.Clone(defaults)}
	maps.DeleteFunc(omitted.values, func(name string, _ any) bool { return e.values[name] != nil })
	switch change, differing := omitted.compare(base); {
	case change == nil || base == nil:
	case e.exact || current == nil:
		e.values = e.values.with(differing)
	default:
		var fields []string
		for _, f := range change.Fields {
			fields = append(fields, f.Field+": "+f.From)
		}
		d.omissions = append(d.omissions, e.errorf("", "omits %s", strings.Join(fields, ", ")))
	}
	return e.compare(current)
}

// status returns the HTTP status of an error of either API, or 0.
func status(err error) int {
	if e, ok := errors.AsType[*control.Error](err); ok {
		return e.Status
	}
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.Status
	}
	return 0
}

// refusedField reports whether the admin API refused a request with this status because of a field.
func refusedField(err error, status int, field string) bool {
	e, ok := errors.AsType[*control.Error](err)
	return ok && e.Status == status && e.Field == field
}

const pageSize = 1000

func largePages() control.Filter { return control.Filter{"limit": strconv.Itoa(pageSize)} }
