package manifest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/cronexpr"
	"github.com/queengate/queengate/wire"
)

var scheduleKind = &kind{"schedule", field{"name", readName}, []field{
	{"queue", readName},
	{"partition", readName},
	{"cron", scalar(parseCron)},
	{"timezone", scalar(parseZone)},
	{"paused", readBool},
	{"payload", readPayload},
}, []string{"queue", "cron", "payload"}}

func scheduleDefaults() values {
	return values{"partition": wire.DefaultPartition, "timezone": "UTC", "paused": false}
}

func parseCron(text string) (string, error) {
	if _, err := cronexpr.Parse(text); err != nil {
		return "", errors.New(strings.TrimPrefix(detail(err).Error(), "cron: "))
	}
	return plainCron(text), nil
}

func plainCron(text string) string {
	return strings.Join(strings.Fields(cronexpr.PlainForm(text)), " ")
}

func parseZone(name string) (string, error) {
	if _, err := cronexpr.LoadZone(name); err != nil {
		return "", fmt.Errorf("%q is unknown: want an IANA name, such as Europe/Berlin or UTC", name)
	}
	return name, nil
}

// scheduleValues has no payload if the key may not read it.
func scheduleValues(s wire.Schedule) values {
	v := values{"queue": s.Queue, "partition": s.Partition, "cron": plainCron(s.Cron), "timezone": s.Timezone, "paused": s.Paused}
	if !s.PayloadWithheld {
		v["payload"] = payload(s.Payload)
	}
	return v
}

func scheduleNames(ctx context.Context, api *client.Client) (names []string, _ error) {
	for after := ""; ; {
		page, next, err := api.ListSchedules(ctx, after, pageSize)
		for _, s := range page {
			names = append(names, s.Name)
		}
		if after = next; err != nil || next == "" {
			return names, err
		}
	}
}

func (d *differ) diffSchedules(ctx context.Context, api *client.Client, c *clusterSpec, t terms) (err error) {
	var existing []string
	if c.lists(scheduleKind) && !t.isNew {
		if existing, err = scheduleNames(ctx, api); err != nil {
			return trouble(c.wrap("schedules", err))
		}
	}
	d.reportUnlisted(c, scheduleKind, unlisted(existing, c.contents[scheduleKind]))
	refused := overLimit(c, scheduleKind, existing, t)
	for _, e := range c.contents[scheduleKind] {
		if queue := e.values.text("queue"); slices.Contains(c.blockedQueues, queue) { // its first tick would create it with default options
			refused[e] = trouble(e.errorf("queue", "%s cannot be created", queue))
		}
		if err := d.diffSchedule(ctx, api, e, slices.Contains(existing, e.name), refused[e]); err != nil {
			return err
		}
	}
	return nil
}

// diffSchedule blocks the schedule's change if refusal is set.
func (d *differ) diffSchedule(ctx context.Context, api *client.Client, e *entry, exists bool, refusal error) error {
	var current values
	if exists {
		s, err := api.GetSchedule(ctx, e.name)
		if err != nil {
			return trouble(e.wrap("", err))
		}
		current = scheduleValues(s)
	}
	change, changed := d.compare(e, current, current, scheduleDefaults())
	if change == nil {
		return nil
	}
	if exists && current["payload"] == nil {
		return trouble(e.errorf("payload", "cannot be compared: the API key needs the scope read:payload or consume"))
	}
	delete(current, "paused") // the server keeps it, also if somebody pauses the schedule meanwhile
	body, err := encodeJSON(current.with(changed))
	if err != nil {
		return e.wrap("", err)
	}
	s, err := wire.ScanSchedule(body)
	if err != nil {
		return e.wrap("", detail(err))
	}
	if refusal != nil {
		return d.blockIfTrouble(change, refusal)
	}
	if exists && changed["paused"] == false {
		change.riskf("resumes the schedule")
	}
	d.add(change, func(ctx context.Context) error {
		_, err := api.PutSchedule(ctx, e.name, client.ScheduleConfig{
			Queue: s.Queue, Partition: s.Partition, Cron: s.Cron, Timezone: s.Timezone, Payload: s.Payload, Paused: s.Paused,
		})
		return err
	})
	return nil
}
