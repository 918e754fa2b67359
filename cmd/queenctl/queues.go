package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/cmd/queenctl/internal/manifest"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

func (a *app) queueNames() lister {
	return namesOf(a.data, (*client.Client).Queues, func(q client.Queue) string { return q.Name })
}

func (a *app) queuesCommand() *cobra.Command {
	return group("queues", "List, configure and delete queues",
		command(a.data, "list", "List the queues", a.listQueues),
		command(a.data, "get QUEUE", "Show a queue's options and partitions", a.getQueue, a.queueNames()),
		a.backlogCommand(),
		a.configureCommand(),
		a.previewRetentionCommand(),
		command(a.data, "delete QUEUE", "Delete a queue with its messages, timers and dead letters", a.deleteQueue, a.queueNames()),
	)
}

func (a *app) listQueues(ctx context.Context, c *client.Client, _ []string) error {
	queues, err := c.Queues(ctx)
	if err != nil {
		return err
	}
	for _, q := range queues {
		if n := q.Messages.Delayed; n > 0 { // not a column, because scripts read the table
			a.notef("The queue %q also has %s.", q.Name, count(n, "delayed job"))
		}
	}
	return printList(a, queues, "NAME PARTITIONS MESSAGES PENDING LEASED DEAD SIZE", func(q client.Queue) row {
		m := q.Messages
		return row{q.Name, q.Partitions, m.Total, m.Pending, m.Processing, m.DeadLetter, roundedSize(q.RetainedBytes)}
	})
}

func (a *app) getQueue(ctx context.Context, c *client.Client, args []string) error {
	q, err := c.Queue(ctx, args[0])
	if err != nil {
		return err
	}
	options, rows := describeOptions(q.Options)
	rows = append(rows, row{}, row{"PARTITION", "MESSAGES", "PENDING", "LEASED", "DEAD"})
	for _, p := range q.Partitions {
		rows = append(rows, row{p.Name, p.Stats.Total, p.Stats.Pending, p.Stats.Processing, p.Stats.DeadLetter})
	}
	if t := q.Totals; q.Options.Unordered {
		rows = append(rows, row{}, row{"JOBS", "RUNNING", "WAITING"}, row{q.Name, t.Processing, t.Pending - t.Processing})
	}
	// The counts above omit these. They are only a note, so an error does not fail the command.
	if page, err := c.Jobs(ctx, client.JobFilter{Queue: q.Name, Limit: 1}, ""); err == nil && page.Counts != nil {
		if n := page.Counts.Delayed; n > 0 {
			a.notef("The queue also has %s. To list them, use: queenctl messages list %q --state delayed", count(n, "delayed job"), q.Name)
		}
		a.noteWaits(&page)
	}
	return a.print(struct {
		client.QueueDetail
		Options map[string]any `json:"options"`
	}{q, options}, rows...)
}

// describeOptions returns queue options under their HTTP API names, which wire.QueueOptions has no tags for.
func describeOptions(o wire.QueueOptions) (map[string]any, []row) {
	options, acronyms := map[string]any{}, strings.NewReplacer("TTL", "ttl", "DLQ", "dlq")
	for field, value := range reflect.ValueOf(manifest.InEffect(o)).Fields() {
		name := acronyms.Replace(field.Name)
		options[strings.ToLower(name[:1])+name[1:]] = value.Interface()
	}
	if o.CleanupPolicy == "" { // as in the API
		delete(options, "cleanupPolicy")
	}
	rows := []row{{"OPTION", "VALUE"}}
	for _, name := range slices.Sorted(maps.Keys(options)) {
		rows = append(rows, row{name, options[name]})
	}
	return options, rows
}

func (a *app) configureCommand() *cobra.Command {
	var o client.QueueOptions
	cmd := command(a.data, "configure QUEUE", "Create a queue or change the given options",
		func(ctx context.Context, c *client.Client, args []string) error {
			effective, err := c.Configure(ctx, args[0], o)
			if err != nil {
				return err
			}
			options, rows := describeOptions(effective)
			return a.print(options, rows...)
		}, a.queueNames())
	cmd.Aliases = []string{"create"}
	f := cmd.Flags()
	f.Var(ifGiven(&o.Namespace, verbatim), "namespace", "`name` of the namespace")
	f.Var(ifGiven(&o.Task, verbatim), "task", "`name` of the task")
	f.Var(ifGiven(&o.RetryLimit, parseInt), "retry-limit", "`number` of retries before a message becomes a dead letter")
	f.Var(ifGiven(&o.RetryBackoff, parseDuration), "retry-backoff", "`duration` to wait after a message's first failure, doubled for each further one; 0 for none")
	f.Var(ifGiven(&o.RetryBackoffMax, parseDuration), "retry-backoff-max", "longest `duration` of that wait; 0 for a day")
	f.Var(ifGiven(&o.MaxDeliveries, parseInt), "max-deliveries", "`number` of expired leases before a message becomes a dead letter; 0 for no limit")
	f.Var(ifGiven(&o.MaxBatch, parseInt), "max-batch", "`number` of jobs per pop from an unordered queue")
	f.Var(ifGiven(&o.MaxLeases, parseInt), "max-leases", "`number` of leases per partition and group of an unordered queue; 0 for no limit")
	f.Var(ifGiven(&o.RateLimit, parse.RateLimit), "rate-limit", "most deliveries per partition and group of an unordered queue, as a `rate` such as 10/s, 1/100ms or 5,000/hour; empty for no limit")
	f.Var(ifGiven(&o.LeaseTime, parseSeconds), "lease", "`duration` of a lease")
	f.Var(ifGiven(&o.DelayedProcessing, parseSeconds), "delay", "deliver a message only after this `duration`")
	f.Var(ifGiven(&o.WindowBuffer, parseSeconds), "window-buffer", "deliver from a partition only after it was idle for this `duration`")
	retentionFlags(f, &o)
	f.Var(ifGiven(&o.MinPopWaitTime, parseDuration), "min-pop-wait", "`duration` for which a pop waits for a full batch")
	f.Var(ifGiven(&o.DedupWindow, parseSeconds), "dedup-window", "remember transaction ids for this `duration`")
	toggle := func(p **bool, name, help string) {
		f.VarPF(ifGiven(p, strconv.ParseBool), name, "", help+" (`bool`)").NoOptDefVal = "true"
	}
	toggle(&o.Unordered, "unordered", "run the jobs of a partition in parallel; cannot be turned off")
	toggle(&o.DeadLetterQueue, "dlq", "keep messages that exhaust their retries")
	toggle(&o.EncryptionEnabled, "encryption", "encrypt new payloads at rest")
	return cmd
}

func (a *app) deleteQueue(ctx context.Context, c *client.Client, args []string) error {
	name := args[0]
	if err := a.confirm("delete queue "+name+" and all its messages", name); err != nil {
		return err
	}
	existed, err := c.DeleteQueue(ctx, name)
	if err != nil {
		return err
	}
	if !existed {
		return fmt.Errorf("queue %q not found", name)
	}
	return a.printDeleted("queue", name)
}

// onQueue is command for a first argument that, if given, must name an existing queue. For a misspelt name the server
// would return an empty result.
func (a *app) onQueue(usage, summary string, run func(context.Context, *client.Client, []string) error) *cobra.Command {
	return command(a.data, usage, summary, func(ctx context.Context, c *client.Client, args []string) error {
		if len(args) > 0 {
			// Other errors are left to run: the key may be allowed that, but not this lookup.
			_, err := c.Queue(ctx, args[0])
			if e, ok := errors.AsType[*client.Error](err); ok && e.Status == http.StatusNotFound {
				return fmt.Errorf("queue %q not found", args[0])
			}
		}
		return run(ctx, c, args)
	}, a.queueNames())
}
