package schedule

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func instant(t *testing.T, text string) time.Time {
	t.Helper()
	at, err := time.Parse("2006-01-02 15:04", text)
	if err != nil {
		t.Fatal(err)
	}
	return at
}

func mustParse(t *testing.T, expression, zone string) timetable {
	t.Helper()
	times, err := parseTimetable(expression, zone)
	if err != nil {
		t.Fatal(err)
	}
	return times
}

func TestNextTicks(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cron, zone, after string
		want              []string // in UTC
	}{
		"names and ranges":        {"0 9 * jan MON-fri", "UTC", "2027-01-29 09:00", []string{"2028-01-03 09:00"}},
		"7 is Sunday":             {"0 0 * * 7", "UTC", "2027-01-01 00:00", []string{"2027-01-03 00:00"}},
		"either day field":        {"0 0 13 * FRI", "UTC", "2027-01-07 00:00", []string{"2027-01-08 00:00", "2027-01-13 00:00"}},
		"no leap day in 2100":     {"0 0 29 2 *", "UTC", "2096-03-01 00:00", []string{"2104-02-29 00:00"}},
		"skipped time":            {"30 2 * * *", "Europe/Berlin", "2027-03-27 02:00", []string{"2027-03-28 01:00", "2027-03-29 00:30"}},
		"several skipped times":   {"*/20 * * * *", "Europe/Berlin", "2027-03-28 00:30", []string{"2027-03-28 00:40", "2027-03-28 01:00", "2027-03-28 01:20"}},
		"repeated time":           {"30 2 * * *", "Europe/Berlin", "2027-10-30 12:00", []string{"2027-10-31 00:30", "2027-11-01 01:30"}},
		"from the repeated hour":  {"30 * * * *", "America/New_York", "2027-11-07 06:10", []string{"2027-11-07 06:30", "2027-11-07 07:30"}},
		"repeated hour":           {"0 * 7 11 *", "America/New_York", "2027-01-01 00:00", []string{"2027-11-07 04:00", "2027-11-07 05:00", "2027-11-07 06:00", "2027-11-07 07:00"}},
		"repeated half hour":      {"20,40 * * * *", "Australia/Lord_Howe", "2027-04-03 14:30", []string{"2027-04-03 14:40", "2027-04-03 15:10", "2027-04-03 15:50"}},
		"repeated hour of a step": {"0 */2 * * *", "Europe/Berlin", "2027-10-30 23:00", []string{"2027-10-31 00:00", "2027-10-31 03:00"}},
		"shorthand":               {"@weekly", "UTC", "2027-01-01 00:00", []string{"2027-01-03 00:00", "2027-01-10 00:00"}},
		"whole steps":             {"*/60 */24 * * *", "UTC", "2027-01-01 00:00", []string{"2027-01-02 00:00", "2027-01-03 00:00"}},
		"last day":                {"0 0 L * *", "UTC", "2028-01-01 00:00", []string{"2028-01-31 00:00", "2028-02-29 00:00"}},
		"last day in a list":      {"0 0 15,l 2 *", "UTC", "2027-01-01 00:00", []string{"2027-02-15 00:00", "2027-02-28 00:00"}},
		"step across Sunday":      {"0 0 * * FRI-tue/2", "UTC", "2027-01-01 00:00", []string{"2027-01-03 00:00", "2027-01-05 00:00", "2027-01-08 00:00"}},
		"range from hour 24":      {"0 24-1 * * *", "UTC", "2027-01-01 00:00", []string{"2027-01-01 01:00", "2027-01-02 00:00"}},
		"range to day 0":          {"0 0 30-0 * *", "UTC", "2027-01-01 00:00", []string{"2027-01-30 00:00", "2027-01-31 00:00", "2027-03-30 00:00"}},
		"a step restricts days":   {"0 0 */2 * MON", "UTC", "2027-01-01 00:00", []string{"2027-01-03 00:00", "2027-01-04 00:00"}},
		"gap of half an hour":     {"15 2 * * *", "Australia/Lord_Howe", "2027-10-02 00:00", []string{"2027-10-02 15:30", "2027-10-03 15:15"}},
		"skipped midnight":        {"0 0 * * *", "America/Santiago", "2024-09-07 12:00", []string{"2024-09-08 04:00", "2024-09-09 03:00"}},
		"skipped day":             {"0 12 * * *", "Pacific/Apia", "2011-12-29 23:00", []string{"2011-12-30 10:00", "2011-12-30 22:00"}},
		"the end of a leap year":  {"0 12 * * *", "Europe/Berlin", "2040-12-31 00:00", []string{"2040-12-31 11:00", "2041-01-01 11:00"}},
		"offset of 5:45":          {"0 0 * * *", "Asia/Kathmandu", "2027-01-01 00:00", []string{"2027-01-01 18:15"}},
	} {
		times, at := mustParse(t, c.cron, c.zone), instant(t, c.after)
		var got []string
		for range c.want {
			at = times.next(at)
			got = append(got, at.UTC().Format("2006-01-02 15:04"))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestLatestTick(t *testing.T) {
	t.Parallel()
	for _, c := range [][4]string{
		{"* * * * *", "2027-01-01 00:00", "2027-01-01 00:00", "2027-01-01 00:00"},
		{"* * * * *", "2001-01-01 00:00", "2027-06-01 10:07", "2027-06-01 10:07"},
		{"* 3 1 1 *", "2020-01-01 03:00", "2027-06-01 10:07", "2027-01-01 03:59"},
		{"0 3 * * *", "2027-01-01 03:00", "2027-01-02 02:59", "2027-01-01 03:00"},
	} {
		if got, _ := mustParse(t, c[0], "UTC").catchUp(instant(t, c[1]), instant(t, c[2])); !got.Equal(instant(t, c[3])) {
			t.Errorf("%v: got %v", c, got)
		}
	}
}

func TestInvalidExpressionsAreRefusedWithTheirCause(t *testing.T) {
	t.Parallel()
	for expression, cause := range map[string]string{
		"@every 5m": "@daily", " ": "5 fields", "0 0 * * 5-2/0": "invalid day of week", "0 0 0 * * *": "5 fields", "TZ=UTC * * * *": "invalid minute",
		"60 * * * *": "invalid minute", "*/0 * * * *": "invalid minute", "*/90 * * * *": "invalid minute", ", * * * *": "invalid minute",
		"0 *-5 * * *": "invalid hour", "0 1,,2 * * *": "invalid hour", "0 0 L-1 * *": "invalid day of month", "0 0 0 * *": "invalid day of month",
		"0 0 * MON *": "invalid month", "0 0 * * 8": "invalid day of week", "0 0 * * 5#2": "invalid day of week",
		"0 0 30 2 *": "never fires", "0 0 31 4,6 *": "never fires",
	} {
		if _, err := parseTimetable(expression, "UTC"); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%q: got %v, want %q", expression, err, cause)
		}
	}
	for _, zone := range []string{"", "Local", "localtime", "Europe", "Europe/Atlantis", "+02:00", "right/UTC"} {
		if _, err := parseTimetable("* * * * *", zone); err == nil || !strings.Contains(err.Error(), "timezone is unknown") {
			t.Errorf("time zone %q: got %v", zone, err)
		}
	}
}

func TestEachLocalTimeFiresOnceWhenZoneRulesDiffer(t *testing.T) {
	t.Parallel()
	want := []string{"01 09:00", "01 09:30", "01 10:00", "01 10:30", "02 09:00", "02 09:30"}
	times := mustParse(t, "0,30 9,10 * * *", "UTC")
	for order := range 1 << len(want) { // each bit chooses the gateway that computes one tick
		var got []string
		tick, local := instant(t, "2026-12-01 12:00"), ""
		for i := range want {
			times.zone = time.FixedZone("America/Vancouver", (order>>i&1-8)*3600)
			next := times.following(times.storedTick(tick, local))
			if !next.After(tick) {
				t.Fatalf("order %b: %v follows %v", order, next, tick)
			}
			tick, local, got = next.UTC(), times.formatLocal(next), append(got, next.Format("02 15:04"))
		}
		if !slices.Equal(got, want) {
			t.Errorf("order %b: got %v", order, got)
		}
	}
}
