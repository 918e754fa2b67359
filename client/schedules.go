package client

import (
	"context"
	"fmt"
	"net/url"
	"strconv"

	"github.com/queengate/queengate/wire"
)

// ScheduleConfig describes a recurring schedule, which pushes a message at each tick of a cron expression.
type ScheduleConfig struct {
	Queue     string
	Partition string // "": wire.DefaultPartition
	Cron      string // minute, hour, day of month, month and day of week
	Timezone  string // an IANA name; "": UTC
	Payload   any    // as in Item, up to 16 KiB
	Paused    *bool  // nil: an existing schedule keeps its state, and a new one runs
}

// PutSchedule creates or replaces a schedule. Repeating it neither skips nor repeats a tick, so a program can call it at
// every start. Like all changes to schedules, it needs a gateway and the scope admin.
func (c *Client) PutSchedule(ctx context.Context, name string, s ScheduleConfig) (wire.Schedule, error) {
	payload, err := marshalValue(s.Payload)
	if err != nil {
		return wire.Schedule{}, fmt.Errorf("payload of schedule %q: %w", name, err)
	}
	body := wire.ScheduleConfig{Queue: s.Queue, Partition: s.Partition, Cron: s.Cron, Timezone: s.Timezone, Payload: payload, Paused: s.Paused}
	return c.askSchedule(ctx, "PUT", name, "", body)
}

// GetSchedule returns a schedule with its payload. The error for an unknown name has the code wire.NotFound.
func (c *Client) GetSchedule(ctx context.Context, name string) (wire.Schedule, error) {
	return c.askSchedule(ctx, "GET", name, "", nil)
}

// PauseSchedule stops a schedule's ticks until ResumeSchedule.
func (c *Client) PauseSchedule(ctx context.Context, name string) (wire.Schedule, error) {
	return c.askSchedule(ctx, "POST", name, "/pause", nil)
}

// ResumeSchedule continues a paused schedule with its next tick.
func (c *Client) ResumeSchedule(ctx context.Context, name string) (wire.Schedule, error) {
	return c.askSchedule(ctx, "POST", name, "/resume", nil)
}

// RunSchedule pushes a schedule's message now, even if it is paused. The plan limits that like any push. The call is not
// repeated after an unknown outcome.
func (c *Client) RunSchedule(ctx context.Context, name string) (run wire.ScheduleRun, err error) {
	_, err = c.ask(ctx, &call{method: "POST", path: schedulePath(name) + "/run", writes: resourceOf("schedule", "", name)}, &run)
	return run, err
}

// DeleteSchedule deletes a schedule, and reports whether it existed.
func (c *Client) DeleteSchedule(ctx context.Context, name string) (bool, error) {
	var response struct{ Deleted bool }
	_, err := c.ask(ctx, &call{method: "DELETE", path: schedulePath(name), writes: resourceOf("schedule", "", name)}, &response)
	return response.Deleted, err
}

// ListSchedules lists, without payloads, up to limit schedules (0: 100) whose names sort after after. next is the after of
// the following page, or "" on the last.
func (c *Client) ListSchedules(ctx context.Context, after string, limit int) (schedules []wire.Schedule, next string, err error) {
	return c.listSchedules(ctx, url.Values{}, after, limit)
}

// ListSchedulesWithPayloads is [Client.ListSchedules] with payloads, of which a page has at most 1 MiB. If a schedule has neither
// Payload nor PayloadWithheld, read it with [Client.GetSchedule].
func (c *Client) ListSchedulesWithPayloads(ctx context.Context, after string, limit int) (_ []wire.Schedule, next string, _ error) {
	return c.listSchedules(ctx, url.Values{"payloads": {"true"}}, after, limit)
}

func (c *Client) listSchedules(ctx context.Context, query url.Values, after string, limit int) (_ []wire.Schedule, next string, err error) {
	if after != "" {
		query.Set("after", after)
	}
	if limit > 0 {
		query.Set("limit", strconv.Itoa(limit))
	}
	var page wire.SchedulePage
	_, err = c.ask(ctx, &call{method: "GET", path: "/api/v1/schedules?" + query.Encode(), repeatable: true}, &page)
	if page.NextAfter != nil {
		next = *page.NextAfter
	}
	return page.Schedules, next, err
}

func (c *Client) askSchedule(ctx context.Context, method, name, action string, body any) (s wire.Schedule, err error) {
	k := call{method: method, path: schedulePath(name) + action, body: body, repeatable: true}
	if method != "GET" {
		k.writes = resourceOf("schedule", "", name)
	}
	_, err = c.ask(ctx, &k, &s)
	return s, err
}

func schedulePath(name string) string { return "/api/v1/schedules/" + url.PathEscape(name) }
