package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

func (a *app) timersCommand() *cobra.Command {
	return group("timers", "Schedule messages for later",
		a.scheduleCommand(),
		command(a.data, "queues", "List the queues that have pending timers", a.listTimerQueues),
		a.listTimersCommand(),
		a.onQueue("count QUEUE PREFIX", "Count the pending timers whose keys begin with a prefix", a.countTimers),
		command(a.data, "get QUEUE KEY", "Show a pending timer with its payload", a.showTimer, a.queueNames()),
		command(a.data, "cancel QUEUE KEY", "Cancel a pending timer", a.cancelTimer, a.queueNames()),
	)
}

func (a *app) scheduleCommand() *cobra.Command {
	var format messageFormat
	cmd := command(a.data, "schedule QUEUE KEY WHEN JSON", "Schedule a message after a delay or at a time, replacing a timer with that key",
		func(ctx context.Context, c *client.Client, args []string) error {
			format.defaults.Queue = args[0]
			due, err := parseFuture(args[2])
			if err != nil {
				return err
			}
			item, err := format.parse([]byte(args[3]))
			if err != nil {
				return fmt.Errorf("payload: %w", err)
			}
			timer := client.Timer{Key: args[1], At: due, Item: item}
			if delay, err := parseDuration(args[2]); err == nil { // a delay does not depend on this machine's clock
				timer.At, timer.Delay = time.Time{}, delay
			}
			results, err := c.Schedule(ctx, timer)
			if err != nil {
				return err
			}
			return a.printf(results[0], "Timer %s %s for %s.", args[1], results[0].Status, cell(results[0].DeliverAt))
		}, a.queueNames())
	cmd.Example = `  queenctl timers schedule queengate-sample cart/42 30m '{"cart": 42}'`
	itemFlags(cmd, &format.defaults)
	return cmd
}

func (a *app) listTimersCommand() *cobra.Command {
	limit := 100
	cmd := a.onQueue("list QUEUE [PREFIX]", "List pending timers by key",
		func(ctx context.Context, c *client.Client, args []string) error {
			var timers []wire.Timer
			after := ""
			for more := true; more; more = after != "" && len(timers) < limit {
				page, next, err := c.Timers(ctx, args[0], optional(args, 1), after, limit-len(timers))
				if err != nil {
					return err
				}
				timers, after = append(timers, page...), next
			}
			if after != "" {
				a.notef("Showing the first %d; raise --limit for more.", limit)
			}
			return printList(a, timers, "KEY PARTITION DUE TRANSACTION", func(t wire.Timer) row {
				return row{t.Key, t.Partition, t.DeliverAt, t.TransactionID}
			})
		})
	cmd.Flags().Var(parsed(&limit, parsePositive), "limit", "largest `number` to list (default 100)")
	return cmd
}

func (a *app) countTimers(ctx context.Context, c *client.Client, args []string) error {
	n, err := c.CountTimers(ctx, args[0], args[1])
	if err != nil {
		return err
	}
	return a.printf(map[string]int64{"count": n}, "%d", n)
}

func (a *app) showTimer(ctx context.Context, c *client.Client, args []string) error {
	t, err := c.Timer(ctx, args[0], args[1])
	if err != nil {
		return err
	}
	if t == nil {
		return noTimer(args[0], args[1])
	}
	payload := string(t.Payload)
	if t.PayloadWithheld {
		payload = "(this key may not read payloads)"
	}
	return a.print(t, row{"Key", t.Key}, row{"Partition", t.Partition}, row{"Due", t.DeliverAt}, row{"Transaction", t.TransactionID},
		row{"Message", t.MessageID.String()}, row{"Headers", formatHeaders(t.Headers)}, row{"Payload", payload})
}

func (a *app) cancelTimer(ctx context.Context, c *client.Client, args []string) error {
	cancelled, err := c.CancelTimer(ctx, args[0], args[1])
	if err != nil {
		return err
	}
	if !cancelled {
		return noTimer(args[0], args[1])
	}
	return a.printf(map[string]string{"cancelled": args[1]}, "Cancelled timer %s.", args[1])
}

func noTimer(queue, key string) error {
	return fmt.Errorf("queue %q has no pending timer %q; it may have fired", queue, key)
}
