// Package cronexpr reads the cron expressions and time zones of schedules, for the gateway and for queenctl.
package cronexpr

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"
	_ "time/tzdata" // for machines without zone files

	cron "github.com/netresearch/go-cron"

	"github.com/queengate/queengate/wire"
)

// parser reads the five standard fields. If both day fields are restricted, a day may match either. Eight years can pass
// without a 29 February.
var parser = cron.MustNewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.DowOrDom | cron.DomL).WithMaxSearchYears(9)

// Positions in fieldNames.
const dayOfMonth, dayOfWeek = 2, 4

var fieldNames = [...]string{"minute", "hour", "day of month", "month", "day of week"}

var (
	// listItem is stricter than the parser, which ignores empty items and reads "*-5" as "*".
	listItem = regexp.MustCompile(`^(\*|(\d{1,2}|[A-Za-z]{3})(-(\d{1,2}|[A-Za-z]{3}))?)(/\d{1,2})?$`)
	// zoneName excludes the files that only some machines have, such as "localtime" and "right/UTC".
	zoneName = regexp.MustCompile(`^[A-Z][\w+-]*(/[A-Z][\w+-]*)*$`)
	zones    sync.Map // *time.Location by name
)

var shorthands = map[string]string{
	"@hourly": "0 * * * *", "@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@weekly": "0 0 * * 0",
	"@monthly": "0 0 1 * *", "@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *",
}

// wholeSteps are, by field, the step that spans the field and the one value that it selects. The parser refuses them.
var wholeSteps = [...]struct{ step, value string }{{"*/60", "0"}, {"*/24", "0"}, {"*/31", "1"}, {"*/12", "1"}}

// PlainForm replaces shorthands and whole steps. Schedules are stored in this form.
func PlainForm(expression string) string {
	if plain, ok := shorthands[strings.ToLower(strings.TrimSpace(expression))]; ok {
		return plain
	}
	fields := strings.Fields(expression)
	for i, whole := range wholeSteps {
		if i < len(fields) && fields[i] == whole.step {
			fields[i] = whole.value
			expression = strings.Join(fields, " ")
		}
	}
	return expression
}

var (
	steppedRange = regexp.MustCompile(`\w+-\w+/\d+`)
	dayNumbers   = strings.NewReplacer("SUN", "0", "MON", "1", "TUE", "2", "WED", "3", "THU", "4", "FRI", "5", "SAT", "6")
)

// listWeekdays turns a valid range with a step into a list if it wraps around the week, as FRI-TUE/2 does. The parser
// would count Sunday twice, as 7 and as 0.
func listWeekdays(item string) string {
	var first, last, step int
	if _, err := fmt.Sscanf(dayNumbers.Replace(strings.ToUpper(item)), "%d-%d/%d", &first, &last, &step); err != nil || first <= last || first > 7 {
		return item
	}
	var days []string
	for day := first; day <= last+7; day += step {
		days = append(days, strconv.Itoa(day%7))
	}
	return strings.Join(days, ",")
}

// Parse reads an expression, or returns an InvalidRequest error that names the field at fault.
func Parse(expression string) (cron.Schedule, error) {
	fields := strings.Fields(PlainForm(expression))
	if len(fields) > 0 && fields[0][0] == '@' {
		return nil, wire.Errorf(wire.InvalidRequest, "cron: use @hourly, @daily, @weekly, @monthly, @yearly or 5 fields, such as */5 * * * *")
	}
	if len(fields) != len(fieldNames) {
		return nil, wire.Errorf(wire.InvalidRequest, "cron must have 5 fields (%s), but has %d", strings.Join(fieldNames[:], ", "), len(fields))
	}
	for i, field := range fields {
		for item := range strings.SplitSeq(field, ",") {
			if lastDay := i == dayOfMonth && strings.EqualFold(item, "L"); !lastDay && !listItem.MatchString(item) {
				return nil, wire.Errorf(wire.InvalidRequest, "cron: invalid %s: use *, a value, a range (1-5), a step (*/2) or a list of these", fieldNames[i])
			}
		}
		alone := []string{"*", "*", "*", "*", "*"} // the parser's errors do not name the field
		alone[i] = field
		if _, err := parser.Parse(strings.Join(alone, " ")); err != nil {
			return nil, wire.Errorf(wire.InvalidRequest, "cron: invalid %s: %v", fieldNames[i], err)
		}
	}
	fields[dayOfWeek] = steppedRange.ReplaceAllStringFunc(fields[dayOfWeek], listWeekdays)
	times, err := parser.Parse(strings.Join(fields, " "))
	if err != nil {
		return nil, wire.Errorf(wire.InvalidRequest, "cron: %v", err)
	}
	if times.Next(time.Unix(0, 0).UTC()).IsZero() {
		return nil, wire.Errorf(wire.InvalidRequest, "cron never fires: none of its months has such a day")
	}
	return times, nil
}

// LoadZone returns the time zone with an IANA name, or an InvalidRequest error.
func LoadZone(name string) (*time.Location, error) {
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
