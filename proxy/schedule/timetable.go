package schedule

import (
	"strings"
	"time"

	cron "github.com/netresearch/go-cron"

	"github.com/queengate/queengate/internal/cronexpr"
)

// maxCountedMisses bounds the work of counting the ticks that a schedule missed in one outage.
const maxCountedMisses = 1000

// timetable is a cron expression in a time zone.
type timetable struct {
	// wall is evaluated on local dates and times that are labelled UTC, so it never meets a change of offset.
	wall cron.Schedule
	zone *time.Location
}

func parseTimetable(expression, timezone string) (t timetable, err error) {
	if t.wall, err = cronexpr.Parse(expression); err == nil {
		t.zone, err = cronexpr.LoadZone(timezone)
	}
	return t, err
}

// everyHour reports whether the expression matches all hours. It then describes an interval rather than times of day.
func (t timetable) everyHour() bool {
	const all = 1<<24 - 1
	return t.wall.(*cron.SpecSchedule).Hour&all == all
}

// next returns the first tick after a time, in the timetable's zone.
func (t timetable) next(after time.Time) time.Time {
	tick := t.nextLocalTime(after)
	if t.everyHour() { // if clocks go back, the repeated hour fires too
		offset := t.offset(after.Add(24 * time.Hour))
		for wall := t.wall.Next(after.UTC().Add(offset)); wall.Add(-offset).Before(tick); wall = t.wall.Next(wall) {
			if at := wall.Add(-offset); t.offset(at) == offset {
				tick = at
			}
		}
	}
	return tick.In(t.zone)
}

// nextLocalTime returns the next instant at which clocks show a matching time that they have not shown before.
func (t timetable) nextLocalTime(after time.Time) time.Time {
	wall := after.UTC().Add(t.offset(after))
	for {
		wall = t.wall.Next(wall)
		if tick := t.instant(wall); tick.After(after) {
			return tick
		}
	}
}

// instant returns when local clocks first show a time or, if they skip it, the end of the gap.
func (t timetable) instant(wall time.Time) time.Time {
	before, after := t.offset(wall.Add(-24*time.Hour)), t.offset(wall.Add(24*time.Hour))
	for _, offset := range []time.Duration{before, after} {
		if at := wall.Add(-offset); t.offset(at) == offset {
			return at
		}
	}
	gapEnd, _ := wall.Add(-before).In(t.zone).ZoneBounds()
	return gapEnd.UTC()
}

func (t timetable) offset(at time.Time) time.Duration {
	_, seconds := at.In(t.zone).Zone()
	return time.Duration(seconds) * time.Second
}

// latest returns the last tick up to now, given an earlier one.
func (t timetable) latest(tick, now time.Time) time.Time {
	for back := time.Minute; back < now.Sub(tick); back *= 2 { // avoids visiting every tick of a long outage
		if recent := t.next(now.Add(-back)); !recent.After(now) {
			tick = recent
		}
	}
	for later := t.next(tick); !later.After(now); later = t.next(later) {
		tick = later
	}
	return tick
}

// catchUp returns the last tick up to now, given the first one that is due, and how many ticks it passed over.
func (t timetable) catchUp(tick, now time.Time) (_ time.Time, missed int) {
	for ; missed < maxCountedMisses; missed++ {
		later := t.following(tick)
		if later.After(now) {
			return tick, missed
		}
		tick = later
	}
	return t.latest(tick, now), missed
}

// following returns the tick after another. That one's offset may come from a gateway with other time zone rules, so
// it continues from the local time and not from the instant.
func (t timetable) following(tick time.Time) time.Time {
	_, seconds := tick.Zone()
	offset := time.Duration(seconds) * time.Second
	if offset == t.offset(tick) || t.everyHour() {
		return t.next(tick)
	}
	wall := t.wall.Next(tick.UTC().Add(offset))
	if at := t.instant(wall); at.After(tick) {
		return at.In(t.zone)
	}
	return wall.Add(-offset).In(time.FixedZone("", seconds)) // by this gateway's rules it has passed, and would be lost
}

// formatLocal returns a tick's value for the column next_local.
func (t timetable) formatLocal(tick time.Time) string {
	return tick.Format(time.RFC3339) + " " + t.zone.String()
}

// storedTick returns next_tick with the offset by which it was computed.
func (t timetable) storedTick(tick time.Time, local string) time.Time {
	if at, err := time.Parse(time.RFC3339, strings.TrimSuffix(local, " "+t.zone.String())); err == nil && at.Equal(tick) {
		return at
	}
	// Gateways of 0.4.0 record no offset. If their tick is none by our rules, but ours is an hour later, both mean the same.
	isTick := func(at time.Time) bool { return t.next(at.Add(-time.Second)).Equal(at) }
	if later := tick.Add(time.Hour); !isTick(tick) && isTick(later) {
		return tick.In(time.FixedZone("", int((t.offset(later) + time.Hour).Seconds())))
	}
	return tick.In(t.zone)
}
