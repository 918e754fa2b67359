package schedule

import (
	"regexp"
	"strings"
	"sync"
	"time"
	_ "time/tzdata" // the container image has no zone files

	cron "github.com/netresearch/go-cron"

	"github.com/queengate/queengate/wire"
)

// parser reads the five standard fields. If both day fields are restricted, a day may match either. Eight years can pass
// without a 29 February.
var parser = cron.MustNewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.DowOrDom).WithMaxSearchYears(9)

var fieldNames = [...]string{"minute", "hour", "day of month", "month", "day of week"}

var (
	// listItem is stricter than the parser, which ignores empty items and reads "*-5" as "*".
	listItem = regexp.MustCompile(`^(\*|(\d{1,2}|[A-Za-z]{3})(-(\d{1,2}|[A-Za-z]{3}))?)(/\d{1,2})?$`)
	// zoneName excludes the files that only some machines have, such as "localtime" and "right/UTC".
	zoneName = regexp.MustCompile(`^[A-Z][\w+-]*(/[A-Z][\w+-]*)*$`)
	zones    sync.Map // *time.Location by name
)

// timetable is a cron expression in a time zone.
type timetable struct {
	// wall is evaluated on local dates and times that are labelled UTC, so it never meets a change of offset.
	wall cron.Schedule
	zone *time.Location
}

// parseTimetable returns an InvalidRequest error that names the field at fault.
func parseTimetable(expression, timezone string) (t timetable, err error) {
	fields := strings.Fields(expression)
	if len(fields) != len(fieldNames) {
		return t, wire.Errorf(wire.InvalidRequest, "cron must have 5 fields (%s), but has %d", strings.Join(fieldNames[:], ", "), len(fields))
	}
	for i, field := range fields {
		for item := range strings.SplitSeq(field, ",") {
			if !listItem.MatchString(item) {
				return t, wire.Errorf(wire.InvalidRequest, "cron: invalid %s: use *, a value, a range (1-5), a step (*/2) or a list of these", fieldNames[i])
			}
		}
		alone := []string{"*", "*", "*", "*", "*"} // the parser's errors do not name the field
		alone[i] = field
		if _, err := parser.Parse(strings.Join(alone, " ")); err != nil {
			return t, wire.Errorf(wire.InvalidRequest, "cron: invalid %s: %v", fieldNames[i], err)
		}
	}
	if t.wall, err = parser.Parse(expression); err != nil {
		return t, wire.Errorf(wire.InvalidRequest, "cron: %v", err)
	}
	if t.wall.Next(time.Unix(0, 0).UTC()).IsZero() {
		return t, wire.Errorf(wire.InvalidRequest, "cron never fires: none of its months has such a day")
	}
	t.zone, err = loadZone(timezone)
	return t, err
}

func loadZone(name string) (*time.Location, error) {
	if zone, ok := zones.Load(name); ok {
		return zone.(*time.Location), nil
	}
	if zoneName.MatchString(name) && name != "Local" {
		if zone, err := time.LoadLocation(name); err == nil {
			zones.Store(name, zone)
			return zone, nil
		}
	}
	return nil, wire.Errorf(wire.InvalidRequest, "timezone is unknown: use an IANA name such as Europe/Berlin or UTC")
}

// next returns the first tick after a time, in UTC.
func (t timetable) next(after time.Time) time.Time {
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
	return tick.UTC()
}
