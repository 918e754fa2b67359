package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

func (a *app) ephemeralCommand() *cobra.Command {
	return group("ephemeral", "Work with in-memory queues",
		command(a.data, "list", "List ephemeral queues", a.listEphemeral),
		a.onEphemeral("depth QUEUE [GROUP]", "Show the backlog by partition and group", a.ephemeralDepth),
		a.ephemeralPushCommand(),
		a.ephemeralPopCommand(),
		a.ephemeralConfigureCommand(),
		a.onEphemeral("reset QUEUE", "Drop all messages", a.resetEphemeral),
		a.onEphemeral("delete QUEUE", "Delete a queue with its messages, groups and options", a.deleteEphemeral),
	)
}

// onEphemeral builds a command whose first argument is an ephemeral queue.
func (a *app) onEphemeral(usage, summary string, run func(context.Context, client.Ephemeral, []string) error) *cobra.Command {
	return command(a.data, usage, summary, func(ctx context.Context, c *client.Client, args []string) error {
		return run(ctx, c.Ephemeral(args[0]), args)
	}, a.ephemeralNames())
}

func (a *app) ephemeralNames() lister {
	return namesOf(a.data, (*client.Client).EphemeralQueues, func(q wire.EphemeralQueue) string { return q.Queue })
}

func (a *app) listEphemeral(ctx context.Context, c *client.Client, _ []string) error {
	queues, err := c.EphemeralQueues(ctx)
	if err != nil {
		return err
	}
	return printList(a, queues, "QUEUE TIER MESSAGES SIZE GROUPS DROPPED", func(q wire.EphemeralQueue) row {
		return row{q.Queue, q.Tier, q.Depth, roundedSize(q.Bytes), q.Groups, q.Drops.Bounds + q.Drops.TTL + q.Drops.Retry}
	})
}

func (a *app) ephemeralDepth(ctx context.Context, q client.Ephemeral, args []string) error {
	depth, err := q.Depth(ctx, optional(args, 1))
	if err != nil {
		return err
	}
	rows := []row{{"PARTITION", "PENDING", "SIZE"}}
	for _, p := range depth.Partitions {
		rows = append(rows, row{p.Partition, p.Pending, roundedSize(p.Bytes)})
	}
	rows = append(rows, row{}, row{"GROUP", "PENDING", "SKIPPED"})
	for _, g := range depth.Groups {
		rows = append(rows, row{g.Group, g.Pending, g.Skipped})
	}
	return a.print(depth, rows...)
}

func (a *app) ephemeralPushCommand() *cobra.Command {
	var partition string
	cmd := a.onEphemeral("push QUEUE JSON...", "Push messages, all or none", func(ctx context.Context, q client.Ephemeral, args []string) error {
		var payloads []any
		for i, text := range args[1:] {
			var payload json.RawMessage
			if err := json.Unmarshal([]byte(text), &payload); err != nil {
				return fmt.Errorf("message %d is not JSON: %w", i+1, err)
			}
			payloads = append(payloads, payload)
		}
		if err := q.Push(ctx, partition, payloads...); err != nil {
			return err
		}
		return a.printf(map[string]int{"pushed": len(payloads)}, "Pushed %s.", count(len(payloads), "message"))
	})
	cmd.Flags().StringVarP(&partition, "partition", "p", "", "`name` of the partition")
	return cmd
}

func (a *app) ephemeralPopCommand() *cobra.Command {
	var o client.EphemeralPopOptions
	cmd := a.onEphemeral("pop QUEUE", "Print messages, then acknowledge them", func(ctx context.Context, q client.Ephemeral, _ []string) error {
		messages, err := q.Pop(ctx, o)
		if err != nil {
			return err
		}
		err = printList(a, messages, "PARTITION ATTEMPT PAYLOAD", func(m wire.EphemeralMessage) row {
			return row{m.Partition, m.Attempts, string(m.Payload)}
		})
		if err == nil && len(messages) > 0 {
			_, err = q.Ack(ctx, o.Group, messages...)
		}
		return err
	})
	f := cmd.Flags()
	f.StringVarP(&o.Partition, "partition", "p", "", "read only the partition with this `name`")
	f.StringVarP(&o.Group, "group", "g", "", "`name` of the consumer group")
	f.Var(parsed(&o.Batch, parsePositive), "batch", "largest `number` of messages (default 1)")
	f.Var(parsed(&o.Wait, parseDuration), "wait", "`duration` to wait for a message")
	return cmd
}

// windowFlags are nil unless they are given.
type windowFlags struct{ millis, count *int }

// window returns the window to send, or the zero value for no change. The server replaces a window as a whole, so a bound
// that is not given is read first.
func (f windowFlags) window(ctx context.Context, c *client.Client, queue string) (w wire.EphemeralWindow, _ error) {
	if f.millis == nil && f.count == nil {
		return w, nil
	}
	queues, err := c.EphemeralQueues(ctx)
	if err != nil {
		return w, err
	}
	if i := slices.IndexFunc(queues, func(q wire.EphemeralQueue) bool { return q.Queue == queue }); i >= 0 {
		w = queues[i].Options.Window
	}
	w.Millis = *cmp.Or(f.millis, &w.Millis)
	w.Count = *cmp.Or(f.count, &w.Count)
	w.Millis = cmp.Or(w.Millis, -1) // Configure would take zero as unchanged
	return w, nil
}

func (a *app) ephemeralConfigureCommand() *cobra.Command {
	var (
		o      wire.EphemeralOptions
		ttl    *int
		bounds windowFlags
	)
	cmd := command(a.data, "configure QUEUE", "Declare a queue or change the given options",
		func(ctx context.Context, c *client.Client, args []string) (err error) {
			if ttl != nil {
				o.TTLSeconds = cmp.Or(*ttl, -1) // Configure would take zero as unchanged
			}
			if o.Window, err = bounds.window(ctx, c, args[0]); err != nil {
				return err
			}
			stored, err := c.Ephemeral(args[0]).Configure(ctx, o)
			if err != nil {
				return err
			}
			return a.printf(stored, "Configured ephemeral queue %s.", args[0])
		}, a.ephemeralNames())
	f := cmd.Flags()
	f.Var(parsed(&o.MaxLength, parsePositive), "max-length", "largest `number` of messages held")
	f.Var(parsed(&o.MaxBytes, positive(parse.Bytes)), "max-bytes", "`size` of the payloads held at most, such as 16MiB")
	f.Var(parsed(&o.Policy, verbatim), "policy", "`action` when full: reject or dropOldest")
	f.Var(ifGiven(&ttl, secondsAs[int]), "ttl", "`duration` after which a message is dropped; 0 for never")
	f.Var(parsed(&o.LeaseSeconds, secondsAs[int]), "lease", "`duration` that a consumer has to acknowledge")
	f.Var(parsed(&o.RetryLimit, parsePositive), "retry-limit", "`number` of deliveries, the first included")
	f.Var(ifGiven(&bounds.millis, parseMilliseconds), "window-ms", "`milliseconds` for which a waiting pop collects a batch")
	f.Var(ifGiven(&bounds.count, parseInt), "window-count", "`number` of messages that ends the window early")
	return cmd
}

func (a *app) resetEphemeral(ctx context.Context, q client.Ephemeral, args []string) error {
	if _, err := q.Depth(ctx, ""); err != nil { // a reset of a misspelt name would succeed
		return err
	}
	if err := a.confirm("drop all messages of ephemeral queue "+args[0], args[0]); err != nil {
		return err
	}
	dropped, err := q.Reset(ctx)
	if err != nil {
		return err
	}
	return a.printf(map[string]int{"dropped": dropped}, "Dropped %s.", count(dropped, "message"))
}

func (a *app) deleteEphemeral(ctx context.Context, q client.Ephemeral, args []string) error {
	if err := a.confirm("delete ephemeral queue "+args[0], args[0]); err != nil {
		return err
	}
	switch existed, err := q.Delete(ctx); {
	case err != nil:
		return err
	case !existed:
		return fmt.Errorf("ephemeral queue %q not found", args[0])
	}
	return a.printDeleted("ephemeral queue", args[0])
}
