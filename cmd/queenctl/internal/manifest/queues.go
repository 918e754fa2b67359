package manifest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/parse"
	"github.com/queengate/queengate/wire"
)

func queueNames(ctx context.Context, api *client.Client) (names []string, _ error) {
	queues, err := api.Queues(ctx)
	for _, q := range queues {
		names = append(names, q.Name)
	}
	return sortedSet(names), err
}

func (d *differ) diffQueues(ctx context.Context, api *client.Client, c *clusterSpec, t terms) (err error) {
	var existing []string
	if c.lists(queueKind) && !t.isNew {
		if existing, err = queueNames(ctx, api); err != nil {
			return c.wrap("queues", err)
		}
	}
	for _, e := range c.contents[queueKind] {
		if err := d.diffQueue(ctx, api, e, t); err != nil {
			return err
		}
	}
	return d.checkInventory(c, queueKind, existing, t.enforced("max_queues", "queues"))
}

func (d *differ) diffQueue(ctx context.Context, api *client.Client, e *entry, t terms) error {
	var current values
	before := wire.DefaultOptions()
	if !t.isNew {
		if q, err := api.Queue(ctx, e.name); err == nil {
			before, current = q.Options, queueValues(q.Options)
		} else if status(err) != http.StatusNotFound {
			return e.wrap("", err)
		}
	}
	for _, name := range []string{"retentionSeconds", "completedRetentionSeconds"} {
		if period, _ := e.values[name].(duration); period.count > 0 && e.values["retentionEnabled"] == nil {
			e.values["retentionEnabled"] = true // the period would have no effect without it
		}
	}
	change, changed := e.compare(current)
	if change == nil {
		return nil
	}
	after, err := predictOptions(e, before, changed, t)
	if err != nil {
		return err
	}
	if !t.isNew {
		if err := checkBlockedOptions(ctx, api, e, changed); err != nil {
			return err
		}
	}
	if !change.New {
		assessQueue(ctx, api, change, before, after)
	}
	d.add(change, func(ctx context.Context) error {
		_, err := api.Configure(ctx, e.name, sdkOptions(changed), wire.ConfigureMerge)
		return err
	})
	return nil
}

// predictOptions returns the options that the broker would store, or the reason why the gateway or broker would refuse them.
func predictOptions(e *entry, before wire.QueueOptions, changed values, t terms) (wire.QueueOptions, error) {
	request, err := scanOptions(changed)
	if err != nil {
		return before, e.wrap("", err)
	}
	o := request.Apply(before, wire.DefaultOptions(), wire.ConfigureMerge)
	switch {
	case before.Unordered && !o.Unordered:
		return o, e.errorf("unordered", "cannot be turned off; create another queue")
	case !o.Unordered && o.MaxBatch+o.MaxLeases > 0:
		return o, e.errorf("", "maxBatch and maxLeases need unordered: true")
	case !o.Unordered && o.RateLimit != "":
		return o, e.errorf("rateLimit", "needs unordered: true")
	case o.Unordered && o.MinPopWaitTime > 0:
		return o, e.errorf("minPopWaitTime", "does not work on an unordered queue; use windowBuffer")
	}
	if most := t.enforced("max_retention_seconds", "retention"); most != nil {
		ceiling := parse.FormatSeconds(int64(*most))
		switch {
		case float64(request.Retention()) > *most:
			return o, e.errorf("", "a retention or deduplication window of %s exceeds the plan's %s", parse.FormatSeconds(request.Retention()), ceiling)
		case o.RetentionEnabled && o.RetentionSeconds > 0, *most == 0: // a limit of 0 is no ceiling
		case t.unbounded == "refuse":
			return o, e.errorf("retentionSeconds", "the plan requires one, of at most %s", ceiling)
		case t.unbounded == "ceiling":
			if !o.RetentionEnabled {
				o.CompletedRetentionSeconds = 0
			}
			o.RetentionEnabled, o.RetentionSeconds = true, int(*most)
		}
	}
	// A value that the server adjusts would show as a difference after every apply.
	if rest, _ := e.compare(queueValues(o)); rest != nil {
		f := rest.Fields[0]
		return o, e.errorf(f.Field, "the option's range or the plan's retention ceiling turns %s into %s; write that instead", f.To, f.From)
	}
	return o, nil
}

// checkBlockedOptions asks the broker about the options that depend on its keys or on the queue's readers.
func checkBlockedOptions(ctx context.Context, api *client.Client, e *entry, changed values) error {
	enabled := slices.DeleteFunc([]string{"encryptionEnabled", "unordered"}, func(name string) bool { return changed[name] != true })
	if len(enabled) == 0 {
		return nil
	}
	reasons, err := api.BlockedOptions(ctx, e.name)
	if refusal, ok := errors.AsType[*client.Error](err); ok && (refusal.Status == http.StatusNotFound || refusal.Code == wire.FeatureGated) {
		return nil // a broker of 0.4.0, or one with a custom store, cannot tell
	}
	if err != nil {
		return e.wrap("", err)
	}
	for _, name := range enabled {
		if reason := reasons[name]; reason != "" {
			return e.errorf(name, "%s", strings.TrimPrefix(reason, name+" "))
		}
	}
	return nil
}

// assessQueue finds the risks of new options. A stricter retention is one even if no message is old enough yet.
func assessQueue(ctx context.Context, api *client.Client, change *Change, before, after wire.QueueOptions) {
	if after.Unordered && !before.Unordered {
		change.riskf("gives up the order of messages, which cannot be undone")
	}
	switch {
	case keepsDeadLetters(after):
	case keepsDeadLetters(before):
		change.riskf("drops messages that exhaust their retries")
	case after.RetryLimit < before.RetryLimit:
		change.riskf("drops messages after fewer retries, since it keeps no dead letters")
	}
	if before.Namespace != "" && after.Namespace != before.Namespace {
		change.riskf("stops delivering to consumers of the namespace %s", before.Namespace)
	}
	if before.Task != "" && after.Task != before.Task {
		change.riskf("stops delivering to consumers of the task %s", before.Task)
	}
	holdsLess := after.RetentionSinkHold != before.RetentionSinkHold || after.RetentionSinkHoldMaxSeconds < before.RetentionSinkHoldMaxSeconds
	if before.RetentionSinkHold != "" && holdsLess && after.RetentionEnabled {
		change.riskf("deletes messages that are held for the group %s", before.RetentionSinkHold)
	}
	var stricter []string
	old := retentionPeriods(before)
	for name, period := range retentionPeriods(after) {
		if period > 0 && (old[name] == 0 || period < old[name]) {
			stricter = append(stricter, name+" "+parse.FormatSeconds(int64(period)))
		}
	}
	if stricter == nil {
		return
	}
	p, err := api.PreviewRetention(ctx, change.Name, sdkOptions(queueValues(after)))
	effect := fmt.Sprintf("%d at once, %d of them unfinished", p.Messages, p.Unfinished)
	if err != nil {
		effect = "cannot count them: " + err.Error()
	} else if p.Partial {
		effect = "at least " + effect
	}
	change.riskf("deletes messages by %s (%s)", strings.Join(sortedSet(stricter), " and "), effect)
}

// retentionPeriods returns the rules in force, in seconds. 0 deletes nothing.
func retentionPeriods(o wire.QueueOptions) map[string]int {
	periods := map[string]int{"maxWaitTimeSeconds": o.MaxWaitTimeSeconds}
	if o.RetentionEnabled {
		periods["retentionSeconds"], periods["completedRetentionSeconds"] = o.RetentionSeconds, o.CompletedRetentionSeconds
	}
	return periods
}
