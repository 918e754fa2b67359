package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

var (
	webhookTable = table[wire.Webhook]{"WEBHOOK URL ACTIVE EVENTS LAST-DELIVERY FAILING-SINCE ERROR", func(w wire.Webhook) row {
		return row{w.ID, w.URL, w.Active, cmp.Or(strings.Join(w.Events, ","), "all"), w.LastStatus, w.FailingSince, w.LastError}
	}}
	deliveryTable = table[wire.WebhookDelivery]{"DELIVERY CREATED TYPE STATUS ATTEMPTS RESULT NEXT-ATTEMPT", func(d wire.WebhookDelivery) row {
		var result string
		if len(d.Attempts) > 0 {
			result = cmp.Or(d.Attempts[0].Error, strconv.Itoa(d.Attempts[0].Status))
		}
		return row{d.ID, d.CreatedAt, d.Type, d.Status, len(d.Attempts), result, d.NextAttemptAt}
	}}
)

type webhookAction func(ctx context.Context, w control.Webhooks, args []string) error

func (a *app) webhooksCommand() *cobra.Command {
	return group("webhooks", "Manage the webhooks of a cluster", a.webhookCommands(func(verb, params, summary string, run webhookAction) *cobra.Command {
		return command(a.adminOrTenant, verb+" CLUSTER "+params, summary, func(ctx context.Context, c *control.Client, args []string) error {
			return run(ctx, c.Webhooks(args[0]), args[1:])
		}, a.clusterNames())
	})...)
}

func (a *app) operatorWebhooksCommand() *cobra.Command {
	return group("operator-webhooks", "Manage webhooks that receive the events of all clusters", a.webhookCommands(func(verb, params, summary string, run webhookAction) *cobra.Command {
		return command(a.admin, verb+" "+params, summary, func(ctx context.Context, c *control.Client, args []string) error {
			return run(ctx, c.OperatorWebhooks(), args)
		})
	})...)
}

// webhookCommands builds the subcommands with sub, which selects whose webhooks they act on.
func (a *app) webhookCommands(sub func(verb, params, summary string, run webhookAction) *cobra.Command) []*cobra.Command {
	var (
		in         wire.WebhookConfig
		thresholds thresholdChanges
	)
	create := sub("create", "URL", "Create a webhook and print its signing secret", func(ctx context.Context, w control.Webhooks, args []string) error {
		in.URL = args[0]
		if thresholds != nil {
			in.Thresholds = thresholds.applyTo(wire.AlertThresholds{})
		}
		return a.printWebhookSecret(w.Create(ctx, in))
	})
	update := sub("update", "WEBHOOK [URL]", "Change, enable or disable a webhook", func(ctx context.Context, w control.Webhooks, args []string) error {
		if in.URL = optional(args, 1); in.URL == "" && in.Events == nil && in.Active == nil && thresholds == nil {
			return errors.New("nothing to change: give a URL, --events, --active or --thresholds")
		}
		if thresholds != nil {
			hook, err := w.Get(ctx, args[0])
			if err != nil {
				return err
			}
			in.Thresholds = thresholds.applyTo(hook.Thresholds)
		}
		return webhookTable.printer(a)(w.Update(ctx, args[0], in))
	})
	for _, cmd := range []*cobra.Command{create, update} {
		cmd.Flags().StringSliceVar(&in.Events, "events", nil, "event `types`, such as key.expiring, or all")
		cmd.PreRun = func(*cobra.Command, []string) {
			if slices.Equal(in.Events, []string{"all"}) {
				in.Events = []string{}
			}
		}
		cmd.Flags().Var(ifGiven(&in.Active, strconv.ParseBool), "active", "true, or false to stop sending")
		cmd.Flags().Var(parsed(&thresholds, parseThresholds), "thresholds",
			"alert above these `limits`, such as lag=10k,age=5m,dead-letters=0; lag=none removes one, and none all")
	}
	filter := largePages()
	deliveries := sub("deliveries", "WEBHOOK", "List deliveries, newest first; --json includes data and attempts", func(ctx context.Context, w control.Webhooks, args []string) error {
		return deliveryTable.printAll(a, w.Deliveries(ctx, args[0], filter))
	})
	filterFlags(deliveries, filter, "status", "type")

	return []*cobra.Command{
		sub("list", "", "List webhooks", func(ctx context.Context, w control.Webhooks, _ []string) error {
			return webhookTable.printAll(a, w.List(ctx))
		}),
		create, update, deliveries,
		sub("test", "WEBHOOK", "Queue a test event", func(ctx context.Context, w control.Webhooks, args []string) error {
			return deliveryTable.printer(a)(w.Test(ctx, args[0]))
		}),
		sub("resend", "WEBHOOK DELIVERY", "Queue a delivery again", func(ctx context.Context, w control.Webhooks, args []string) error {
			return deliveryTable.printer(a)(w.Resend(ctx, args[0], args[1]))
		}),
		sub("rotate", "WEBHOOK", "Print a new signing secret; the old one also signs for 24 hours", func(ctx context.Context, w control.Webhooks, args []string) error {
			return a.printWebhookSecret(w.Rotate(ctx, args[0]))
		}),
		sub("delete", "WEBHOOK", "Delete a webhook and its deliveries", a.deleteWebhook),
	}
}

// thresholdChanges has the thresholds that --thresholds names. A nil value removes one.
type thresholdChanges map[string]*int64

func thresholdFields(t *wire.AlertThresholds) map[string]**int64 {
	return map[string]**int64{"lag": &t.LagMessages, "age": &t.LagSeconds, "dead-letters": &t.DeadLetters}
}

func (c thresholdChanges) applyTo(t wire.AlertThresholds) *wire.AlertThresholds {
	for name, value := range c {
		*thresholdFields(&t)[name] = value
	}
	return &t
}

func parseThresholds(text string) (thresholdChanges, error) {
	if text == "none" {
		text = "lag=none,age=none,dead-letters=none"
	}
	changes, known := thresholdChanges{}, thresholdFields(&wire.AlertThresholds{})
	for pair := range strings.SplitSeq(text, ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(pair), "=")
		if _, repeated := changes[name]; repeated || known[name] == nil {
			return nil, fmt.Errorf("%q: give each of lag=COUNT, age=DURATION and dead-letters=COUNT at most once", pair)
		}
		threshold, err := parseThreshold(name, value)
		if err != nil {
			return nil, err
		}
		changes[name] = threshold
	}
	return changes, nil
}

func parseThreshold(name, value string) (*int64, error) {
	switch {
	case value == "none":
		return nil, nil
	case name == "age":
		age, err := parseSeconds(value)
		return new(int64(age.Seconds())), err
	}
	n, err := parse.Count(value)
	return &n, err
}

func (a *app) deleteWebhook(ctx context.Context, w control.Webhooks, args []string) error {
	hook, err := w.Get(ctx, args[0])
	if err != nil {
		return err
	}
	if err := a.confirm("delete the webhook to "+printable(hook.URL), args[0]); err != nil {
		return err
	}
	if err := w.Delete(ctx, args[0]); err != nil {
		return err
	}
	return a.printDeleted("webhook", args[0])
}

func (a *app) printWebhookSecret(w wire.Webhook, err error) error {
	if err != nil {
		return err
	}
	a.notef("Signing secret of webhook %s. It is not shown again.", w.ID)
	return a.printf(w, "%s", w.Secret)
}
