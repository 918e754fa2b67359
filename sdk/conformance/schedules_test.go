//go:build system

package conformance

import (
	"fmt"
	"time"
)

func schedules(s *session) {
	type schedule struct {
		Paused bool
		Next   []time.Time
		Data   fields
	}
	const name = "leap/é"
	named, payload := fields{"name": name}, fields{"data": "é😀"}
	declare := fields{"name": name, "cron": "30 2 29 2 *", "timezone": "Asia/Tokyo", "item": fields{"data": payload}}
	next := do[schedule](s, "putSchedule", declare).Next
	equal(s, "the number of next times", len(next), 3)
	equal(s, "the next time", next[0].UTC().Format("01-02 15:04"), "02-28 17:30")
	equal(s, "the payload", do[schedule](s, "getSchedule", named).Data, payload)

	equal(s, "paused", do[schedule](s, "pauseSchedule", named).Paused, true)
	equal(s, "paused after it is declared again", do[schedule](s, "putSchedule", declare).Paused, true)
	run := do[string](s, "runSchedule", named)
	equal(s, "the message of a run", s.popIDs(), []string{run})
	equal(s, "next times after resuming", len(do[schedule](s, "resumeSchedule", named).Next), 3)
	s.fail("putSchedule", fields{"name": name, "cron": "0 0 30 2 *", "timezone": "UTC", "item": fields{"data": 1}}, "invalid_request", "none")

	equal(s, "deleted", do[bool](s, "deleteSchedule", named), true)
	equal(s, "deleted again", do[bool](s, "deleteSchedule", named), false)
	equal(s, "the deleted schedule", do[any](s, "getSchedule", named), nil)

	for _, key := range manyKeys() {
		s.api("PUT", fmt.Sprint("/schedules/", key), fields{"queue": s.queue, "cron": "* * * * *", "payload": 1, "paused": true}, nil)
	}
	equal(s, "schedules", do[[]string](s, "listSchedules", fields{}), manyKeys())
}
