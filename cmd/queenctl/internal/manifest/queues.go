package manifest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

func loadQueues(ctx context.Context, api *client.Client) (map[string]wire.QueueOptions, error) {
	queues, err := api.AllQueueOptions(ctx)
	for name, options := range queues {
		queues[name] = InEffect(options)
	}
	return queues, err
}

func (d *differ) diffQueues(ctx context.Context, api *client.Client, c *clusterSpec, t terms) (err error) {
	var stored map[string]wire.QueueOptions
	if c.lists(queueKind) && !t.isNew {
		if stored, err = loadQueues(ctx, api); err != nil {
			return trouble(c.wrap("queues", err))
		}
	}
	existing := slices.Collect(maps.Keys(stored))
	d.reportUnlisted(c, queueKind, unlisted(existing, c.contents[queueKind]))
	refused := overLimit(c, queueKind, existing, t)
	for _, e := range c.contents[queueKind] {
		if err := d.diffQueue(ctx, api, c, e, stored, t, refused[e]); err != nil {
			return err
		}
	}
	return nil
}

// diffQueue blocks the queue's change if refusal is set.
func (d *differ) diffQueue(
	ctx context.Context, api *client.Client, c *clusterSpec, e *entry, stored map[string]wire.QueueOptions, t terms, refusal error,
) error {
	var current values
	before := wire.DefaultOptions()
	if options, exists := stored[e.name]; exists {
		before = options
		current = queueValues(before)
	}
	change, changed := d.compareQueue(e, before, current, t)
	if change == nil {
		return nil
	}
	after, err := d.predictOptions(e, before, change.New, changed, t)
	if err = cmp.Or(err, refusal); err == nil && !t.isNew {
		err = checkBlockedOptions(ctx, api, e, changed)
	}
	if err != nil {
		if change.New {
			c.blockedQueues = append(c.blockedQueues, e.name)
		}
		return d.blockIfTrouble(change, err)
	}
	assessDelay(change, before, after)
	if !change.New {
		assessQueue(ctx, api, change, before, after)
	} else if e.values["encryptionEnabled"] == false { // the cluster's default may be true
		changed = changed.with(values{"encryptionEnabled": false})
	}
	d.add(change, func(ctx context.Context) error {
		_, err := api.Configure(ctx, e.name, sdkOptions(changed))
		return err
	})
	return nil
}

// compareQueue also reports a queue that the file wants ordered again. Its other options can still change.
func (d *differ) compareQueue(e *entry, before wire.QueueOptions, current values, t terms) (_ *Change, changed values) {
	if before.Unordered && (e.values["unordered"] == false || e.exact && e.values["unordered"] == nil) {
		ordered := entry{source: e.source, kind: e.kind, cluster: e.cluster, name: e.name, values: values{"unordered": false}}
		change, _ := ordered.compare(current)
		d.block(change, e.errorf("unordered", "cannot be turned off; create another queue"))
		e.values["unordered"] = true
		if number(e.values["minPopWaitTime"]) > 0 {
			delete(e.values, "minPopWaitTime")
		}
	}
	dropRetentionSwitch(e.values)
	unordered := before.Unordered || e.values["unordered"] == true
	defaults, base := queueDefaults(e.name, unordered, before.CleanupPolicy, t), before
	if !e.exact { // such a file has the defaults of /configure
		defaults.LeaseTime, defaults.Namespace, defaults.Task = wire.DefaultOptions().LeaseTime, "", ""
	}
	// Its default depends on the cluster, so a file that omits it leaves it to the broker.
	defaults.EncryptionEnabled = before.EncryptionEnabled
	base.MaxBatch = max(base.MaxBatch, defaults.MaxBatch) // as the broker stores it
	return d.compare(e, current, queueValues(base), queueValues(defaults))
}

// predictOptions returns the options that the broker would store, or the reason why the gateway or broker would refuse them.
func (d *differ) predictOptions(e *entry, before wire.QueueOptions, isNew bool, changed values, t terms) (wire.QueueOptions, error) {
	request, err := scanOptions(changed)
	if err != nil {
		return before, e.wrap("", err)
	}
	o := request.Apply(before, wire.DefaultOptions())
	switch {
	case !o.Unordered && o.MaxBatch+o.MaxLeases > 0:
		return o, e.errorf("", "maxBatch and maxLeases need unordered: true")
	case !o.Unordered && o.RateLimit != "":
		return o, e.errorf("rateLimit", "needs unordered: true")
	case o.Unordered && o.MinPopWaitTime > 0:
		return o, e.errorf("minPopWaitTime", "does not work on an unordered queue; use windowBuffer")
	case o.CleanupPolicy == "compact" && (o.MaxWaitTimeSeconds > 0 || o.RetentionEnabled && max(o.RetentionSeconds, o.CompletedRetentionSeconds) > 0):
		return o, e.errorf("", "is a Kafka topic with cleanup.policy=compact, so it cannot have a retention or maxWaitTimeSeconds")
	}
	if err := checkUnadjusted(e, o, "the option's range"); err != nil {
		return o, err
	}
	o, field, err := t.limitRetention(&request, o, isNew)
	if err != nil {
		err = e.errorf(field, "%w", err)
	} else {
		err = checkUnadjusted(e, o, "the plan's retention ceiling")
	}
	if d.APIKey != "" { // the tenant's own mistake
		return o, err
	}
	return o, t.refusal(err)
}

// checkUnadjusted refuses a value that the server adjusts, since it would show as a difference after every apply.
func checkUnadjusted(e *entry, stored wire.QueueOptions, cause string) error {
	if rest, _ := e.compare(queueValues(stored)); rest != nil {
		f := rest.Fields[0]
		return e.errorf(f.Field, "%s turns %s into %s; write that instead", cause, f.To, f.From)
	}
	return nil
}

// limitRetention returns a request's result o as the plan adjusts it, or the reason and field for which the plan refuses it.
func (t terms) limitRetention(request *wire.ConfigureRequest, o wire.QueueOptions, isNew bool,
) (_ wire.QueueOptions, field string, _ error) {
	most := t.enforced("max_retention_seconds", "retention")
	if most == nil {
		return o, "", nil
	}
	switch ceiling := parse.FormatSeconds(int64(*most)); {
	case float64(request.Retention()) > *most:
		return o, "", fmt.Errorf("a retention or deduplication window of %s exceeds the plan's %s", parse.FormatSeconds(request.Retention()), ceiling)
	case o.RetentionEnabled && o.RetentionSeconds > 0, o.CleanupPolicy == "compact", *most == 0: // a limit of 0 is no ceiling
	case t.unbounded == "refuse":
		return o, "retentionSeconds", fmt.Errorf("the plan requires one, of at most %s", ceiling)
	case t.unbounded == "ceiling" && (isNew || request.NamesRetention()):
		if !o.RetentionEnabled {
			o.CompletedRetentionSeconds = 0
		}
		o.RetentionEnabled, o.RetentionSeconds = true, int(*most)
	}
	return o, "", nil
}

// checkBlockedOptions asks the broker about the options that depend on its keys or on the queue's readers.
func checkBlockedOptions(ctx context.Context, api *client.Client, e *entry, changed values) error {
	enabled := slices.DeleteFunc([]string{"encryptionEnabled", "unordered"}, func(name string) bool { return changed[name] != true })
	if len(enabled) == 0 {
		return nil
	}
	reasons, err := api.BlockedOptions(ctx, e.name)
	if err != nil {
		return trouble(e.wrap("", err))
	}
	for _, name := range enabled {
		if reason := reasons[name]; reason != "" {
			return trouble(e.errorf(name, "%s", strings.TrimPrefix(reason, name+" ")))
		}
	}
	return nil
}

// assessDelay asks for consent, also for a new queue, if messages would from now on expire before they can be delivered.
func assessDelay(change *Change, before, after wire.QueueOptions) {
	expiresFirst := func(o wire.QueueOptions) bool {
		return slices.ContainsFunc([]string{"retentionSeconds", "maxWaitTimeSeconds"}, func(name string) bool {
			period := retentionPeriods(o)[name]
			return period > 0 && period <= o.DelayedProcessing
		})
	}
	if expiresFirst(after) && !expiresFirst(before) {
		change.riskf("deletes messages before delayedProcessing lets them be delivered")
	}
}

// assessQueue finds the risks of new options. A stricter retention is one even if no message is old enough yet.
func assessQueue(ctx context.Context, api *client.Client, change *Change, before, after wire.QueueOptions) {
	if before.EncryptionEnabled && !after.EncryptionEnabled {
		change.riskf("stores new messages unencrypted")
	}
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
	options := sdkOptions(queueValues(after))
	if after.RetentionSeconds == before.RetentionSeconds && after.CompletedRetentionSeconds == before.CompletedRetentionSeconds {
		options.Retention, options.CompletedRetention = nil, nil // naming them would add the plan's ceiling
	}
	p, err := api.PreviewRetention(ctx, change.Name, options)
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
	return map[string]int{
		"maxWaitTimeSeconds": o.MaxWaitTimeSeconds, "retentionSeconds": o.RetentionSeconds,
		"completedRetentionSeconds": o.CompletedRetentionSeconds,
	}
}
