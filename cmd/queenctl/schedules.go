package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

func (a *app) schedulesCommand() *cobra.Command {
	names := namesOf(a.data, allSchedules, func(s wire.Schedule) string { return s.Name })
	onSchedule := func(usage, summary string, call func(*client.Client, context.Context, string) (wire.Schedule, error)) *cobra.Command {
		return command(a.data, usage, summary, func(ctx context.Context, c *client.Client, args []string) error {
			s, err := call(c, ctx, args[0])
			if err != nil {
				return err
			}
			return a.printSchedule(s)
		}, names)
	}
	return group("schedules", "Push messages on cron schedules",
		a.setScheduleCommand(names),
		command(a.data, "list", "List schedules with their next time and last result", a.listSchedules),
		onSchedule("get NAME", "Show a schedule with its payload", (*client.Client).GetSchedule),
		onSchedule("pause NAME", "Pause a schedule", (*client.Client).PauseSchedule),
		onSchedule("resume NAME", "Resume a schedule with its next tick", (*client.Client).ResumeSchedule),
		command(a.data, "run NAME", "Push a schedule's message now", a.runSchedule, names),
		command(a.data, "delete NAME", "Delete a schedule", a.deleteSchedule, names),
	)
}

func (a *app) setScheduleCommand(names lister) *cobra.Command {
	var config client.ScheduleConfig
	set := func(ctx context.Context, c *client.Client, args []string) error {
		format := messageFormat{defaults: client.Item{Queue: args[1]}}
		item, err := format.parse([]byte(args[3]))
		if err != nil {
			return fmt.Errorf("payload: %w", err)
		}
		current, err := c.GetSchedule(ctx, args[0])
		if e, ok := errors.AsType[*client.Error](err); err != nil && (!ok || e.Status != http.StatusNotFound) {
			return err
		}
		config.Partition = cmp.Or(config.Partition, current.Partition)
		config.Timezone = cmp.Or(config.Timezone, current.Timezone)
		config.Queue, config.Cron, config.Payload = args[1], args[2], item.Payload
		s, err := c.PutSchedule(ctx, args[0], config)
		if err != nil {
			return err
		}
		return a.printSchedule(s)
	}
	cmd := command(a.data, "set NAME QUEUE CRON JSON", "Create or change a schedule", set, names, a.queueNames())
	cmd.Example = `  queenctl schedules set queengate-sample queengate-sample '30 2 * * *' '{"report": "sales"}' --timezone Europe/Berlin`
	cmd.Flags().StringVarP(&config.Partition, "partition", "p", "", "`name` of the partition (default: unchanged)")
	cmd.Flags().StringVar(&config.Timezone, "timezone", "", "IANA `name` of the time zone (default: unchanged, or UTC)")
	return cmd
}

func allSchedules(c *client.Client, ctx context.Context) ([]wire.Schedule, error) {
	all := []wire.Schedule{}
	for after := ""; ; {
		page, next, err := c.ListSchedules(ctx, after, 1000)
		if all, after = append(all, page...), next; err != nil || next == "" {
			return all, err
		}
	}
}

func (a *app) listSchedules(ctx context.Context, c *client.Client, _ []string) error {
	all, err := allSchedules(c, ctx)
	if err != nil {
		return err
	}
	return printList(a, all, "NAME QUEUE CRON TIMEZONE NEXT LAST", func(s wire.Schedule) row {
		return row{s.Name, s.Queue, s.Cron, s.Timezone, nextTimes(s)[0], lastResult(s)}
	})
}

func (a *app) printSchedule(s wire.Schedule) error {
	rows := []row{
		{"Name", s.Name},
		{"Queue", s.Queue},
		{"Partition", s.Partition},
		{"Cron", s.Cron},
		{"Time zone", s.Timezone},
		{"Next", strings.Join(nextTimes(s), ", ")},
		{"Last result", lastResult(s)},
	}
	if s.PayloadWithheld {
		rows = append(rows, row{"Payload", "(this key may not read payloads)"})
	} else if s.Payload != nil {
		rows = append(rows, row{"Payload", s.Payload})
	}
	return a.print(s, rows...)
}

func nextTimes(s wire.Schedule) (times []string) {
	for _, t := range s.NextTimes {
		times = append(times, cell(t))
	}
	if times == nil {
		return []string{"paused"}
	}
	return times
}

func lastResult(s wire.Schedule) string {
	switch r := s.LastResult; {
	case r == nil:
		return ""
	case r.Error != "":
		return fmt.Sprintf("%s %s: %s", r.Status, cell(r.Tick), r.Error)
	default:
		return r.Status + " " + cell(r.Tick)
	}
}

func (a *app) runSchedule(ctx context.Context, c *client.Client, args []string) error {
	run, err := c.RunSchedule(ctx, args[0])
	if err != nil {
		return err
	}
	return a.printf(run, "Pushed %s to %s.", run.TransactionID, run.Queue)
}

func (a *app) deleteSchedule(ctx context.Context, c *client.Client, args []string) error {
	deleted, err := c.DeleteSchedule(ctx, args[0])
	if err != nil {
		return err
	}
	if !deleted {
		return fmt.Errorf("there is no schedule %q", args[0])
	}
	return a.printDeleted("schedule", args[0])
}
