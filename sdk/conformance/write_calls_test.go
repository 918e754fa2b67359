//go:build system

package conformance

import "maps"

// The calls and preparations of the rows in write_rows_test.go. The id, timer or key under test is x.

var (
	cancelX     = onX("cancelJob")
	popOne      = fields{"op": "pop", "batch": 1, "waitMs": 20_000}
	failPopped  = fields{"op": "fail", "delayMs": hour}
	replaceStep = fields{"op": "push", "item": replacement("x", "v1", hour)}
	seekToStart = fields{"op": "seek", "item": fields{"at": "2020-01-01T00:00:00Z"}}
)

func onX(op string) fields                    { return fields{"op": op, "key": "x"} }
func pushOf(op string, list ...fields) fields { return fields{"op": op, "items": list} }
func pushJob(data string) fields              { return pushOf("push", fields{"data": data}) }
func putX(value string) fields                { return fields{"op": "kvPut", "key": "x", "value": value} }
func inTransaction(list ...fields) fields     { return fields{"op": "transaction", "steps": list} }
func pushEphemeral(data string) fields        { return fields{"op": "ephemeralPush", "value": data} }

func ephemeralLength(n int) fields      { return fields{"op": "ephemeralConfigure", "count": n} }
func registerStream(hash string) fields { return fields{"op": "registerStream", "key": hash} }

func replaceX(data string) fields { return pushVersion(data, fields{"delayMs": hour, "replace": true}) }

// pushVersion uses the SDK's method for a single message.
func pushVersion(data string, options fields) fields {
	command := pushX(data, options)
	command["op"], command["concurrency"] = "pushEach", 1
	return command
}

func pushX(data string, options fields) fields {
	item := fields{"data": data, "transactionId": "x"}
	maps.Copy(item, options)
	return pushOf("push", item)
}

func scheduleX(data string) fields {
	return fields{"op": "schedule", "key": "x", "item": fields{"data": data}, "delayMs": hour}
}

func setRetryLimit(n int) fields {
	return fields{"op": "configure", "options": fields{"retryLimit": n}}
}

func putSchedule(data string) fields {
	return fields{"op": "putSchedule", "cron": "0 0 29 2 *", "timezone": "UTC", "item": fields{"data": data}}
}

func (s *session) setOptions(options fields) {
	s.api("POST", "/configure", fields{"queue": s.queue, "options": options}, nil)
}

// after prepares a row with calls of its client.
func after(commands ...fields) func(*session) fields {
	return func(s *session) fields {
		for _, command := range commands {
			equal(s, "the error of a preparing call", s.beginWrite(command).wait(nil), nil)
		}
		return nil
	}
}

// withEphemeral lets the group g read an ephemeral queue, which then keeps its messages for that group.
func withEphemeral(commands ...fields) func(*session) fields {
	return after(append([]fields{ephemeralLength(9), {"op": "ephemeralPop"}}, commands...)...)
}

func withStream(commands ...fields) func(*session) fields {
	return func(s *session) fields {
		s.queue += "-ordered"
		s.setOptions(fields{})
		return after(append([]fields{registerStream("v0")}, commands...)...)(s)
	}
}

func withDeadLetter(s *session) fields {
	s.seed("Default", "a")
	s.settleNext("dlq", 0)
	return fields{"deadLetter": do[[]fields](s, "deadLetters", nil)[0]["id"]}
}

// withLongRedrive starts a redrive that takes a minute.
func withLongRedrive(s *session) fields {
	s.seed("Default", numbered(60)...)
	for range 60 {
		s.settleNext("dlq", 0)
	}
	var started struct{ ID string }
	s.api("POST", "/dlq/redrive", fields{"queue": s.queue, "rate": 1}, &started)
	return fields{"key": started.ID}
}
