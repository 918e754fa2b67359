package manifest

import (
	"context"
	"errors"
	"fmt"
	"maps"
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

func loadSchedules(ctx context.Context, api *client.Client) (map[string]wire.Schedule, error) {
	schedules := map[string]wire.Schedule{}
	for after := ""; ; {
		page, next, err := api.ListSchedulesWithPayloads(ctx, after, pageSize)
		for _, s := range page {
			schedules[s.Name] = s
		}
		if after = next; err != nil || next == "" {
			return schedules, err
		}
	}
}

// withPayload reads a schedule again if the list lacks its payload. That returns the payload, or the reason why it is missing.
func withPayload(ctx context.Context, api *client.Client, s wire.Schedule) (wire.Schedule, error) {
	if s.Payload != nil || s.PayloadWithheld {
		return s, nil
	}
	return api.GetSchedule(ctx, s.Name)
}

func (d *differ) diffSchedules(ctx context.Context, api *client.Client, c *clusterSpec, t terms) (err error) {
	var stored map[string]wire.Schedule
	if c.lists(scheduleKind) && !t.isNew {
		if stored, err = loadSchedules(ctx, api); err != nil {
			return trouble(c.wrap("schedules", err))
		}
	}
	existing := slices.Collect(maps.Keys(stored))
	d.reportUnlisted(c, scheduleKind, unlisted(existing, c.contents[scheduleKind]))
	refused := overLimit(c, scheduleKind, existing, t)
	for _, e := range c.contents[scheduleKind] {
		if queue := e.values.text("queue"); slices.Contains(c.blockedQueues, queue) { // its first tick would create it with default options
			refused[e] = trouble(e.errorf("queue", "%s cannot be created", queue))
		}
		if err := d.diffSchedule(ctx, api, e, stored, refused[e]); err != nil {
			return err
		}
	}
	return nil
}

// diffSchedule blocks the schedule's change if refusal is set.
func (d *differ) diffSchedule(ctx context.Context, api *client.Client, e *entry, stored map[string]wire.Schedule, refusal error) error {
	var current values
	listed, exists := stored[e.name]
	if exists {
		s, err := withPayload(ctx, api, listed)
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
