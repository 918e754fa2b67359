package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

const schedulesPath = "/api/v1/schedules"

func TestSchedulesAPI(t *testing.T) {
	t.Parallel()
	s := shared(t)
	c, other := s.newCluster(t, `{"max_schedules":1}`), s.newCluster(t, "")
	const path, payload = schedulesPath + "/leap%2Fday", `{"n":12345678901234567890,"text":"<hidden>"}`
	const config = `{"queue":"q","cron":"30 2 29 2 *","timezone":"Asia/Tokyo","payload":` + payload + `}`
	c.call(t, "PUT", path, config, key(c.produce)).shows(t, 403)
	c.call(t, "PUT", path, config, key(c.admin)).shows(t, 200, `"name":"leap/day"`, `"partition":"Default"`, `"lastResult":null`, `-02-28T17:30:00Z"]`)
	c.call(t, "GET", path, nil).shows(t, 200, payload)
	c.call(t, "GET", path, nil, key(c.read)).shows(t, 200, `"payloadWithheld":true`)
	c.call(t, "PUT", schedulesPath+"/second", config).shows(t, 403, `"code":"quota_exceeded"`, `"name":"schedules"`)
	for body, cause := range map[string]string{
		`{"queue":"q","cron":"0 0 30 2 *","payload":1}`:                   "never fires",
		`{"queue":"q","cron":"* * * * *","payload":1,"timezone":"Mars"}`:  "timezone is unknown",
		`{"queue":"q","cron":"* * * * *","payload":1,"tz":"Asia/Tokyo"}`:  "a key that is not known",
		`{"queue":"q","cron":"* * * * *","payload":1,"paused":"yes"}`:     "paused must be true or false",
		`{"queue":"q","cron":"* * * * *","payload":1,"cron":"0 * * * *"}`: "duplicate key",
		`{"queue":"q","cron":"* * * * *"}`:                                "payload is missing",
	} {
		c.call(t, "PUT", path, body).shows(t, 400, cause)
	}
	c.call(t, "PUT", path, m{"queue": "q", "cron": "* * * * *", "payload": strings.Repeat("x", 16<<10)}).shows(t, 413)
	timer := timerIn(time.Hour, "q", "k")
	timer["cron"] = "* * * * *"
	c.call(t, "POST", timersPath, []m{timer}).shows(t, 400, schedulesPath+`/{name}","detail":`)

	other.call(t, "GET", path, nil).shows(t, 404)
	other.call(t, "POST", path+"/pause", nil).shows(t, 404)
	other.call(t, "DELETE", path, nil).shows(t, 200, `"deleted":false`)
	other.call(t, "GET", schedulesPath, nil).shows(t, 200, `"schedules":[]`)

	c.call(t, "POST", path+"/pause", nil).shows(t, 200, `"paused":true`, `"nextTimes":[]`)
	c.call(t, "POST", path+"/resume", nil).shows(t, 200, `"paused":false`)
	c.call(t, "DELETE", path, nil).shows(t, 200, `"deleted":true`)
	var entries string
	testkit.Eventually(t, time.Minute, "the audit entries", func() bool {
		entries = string(s.asOperator(t).get("/audit?tenant=" + c.slug).body)
		return strings.Contains(entries, "schedule_deleted")
	})
	for text, want := range map[string]bool{"schedule_saved": true, "schedule_paused": true, "schedule_resumed": true, "Asia/Tokyo": true, "hidden": false} {
		if strings.Contains(entries, text) != want {
			t.Errorf("the audit log contains %q: want %t, got %s", text, want, entries)
		}
	}
}

func TestRunningAScheduleNowIsAPush(t *testing.T) {
	t.Parallel()
	c, other := shared(t).newCluster(t, `{"max_queues":1}`), shared(t).newCluster(t, "")
	const path = schedulesPath + "/report"
	c.call(t, "PUT", path, `{"queue":"q","cron":"@daily","paused":true,"payload":{"n":7}}`).shows(t, 200)
	c.call(t, "POST", path+"/run", nil, key(c.produce)).shows(t, 403)
	c.call(t, "POST", path+"/run", `{"payload":8}`).shows(t, 400, "own payload")
	other.call(t, "POST", path+"/run", nil).shows(t, 404)
	for range 2 {
		c.call(t, "POST", path+"/run", nil, key(c.admin)).shows(t, 200, `"queue":"q","partition":"Default","transactionId":"schedule:report:2`)
		other.call(t, "POST", "/api/v1/queues/q/jobs/retry", `{"offset":0}`).shows(t, 404)
		other.call(t, "POST", "/api/v1/queues/q/jobs/cancel", `{"offset":0}`).shows(t, 404)
		other.call(t, "POST", "/api/v1/queues/q/jobs/retry-all", nil).shows(t, 404)
		c.call(t, "GET", "/api/v1/pop/queue/q?wait=true&autoAck=true", nil).shows(t, 200, `{"n":7}`, `"producerSub":"schedule"`)
	}
	c.call(t, "GET", path, nil).shows(t, 200, `"paused":true`, `"lastResult":null`)
	limited := key(shared(t).asOperator(t).want(201, "POST /clusters/"+c.slug+"/keys",
		`{"name":"slow","scopes":["admin"],"limits":{"max_msgs_per_sec":0.001,"msgs_burst":1}}`).text("key"))
	testkit.Eventually(t, time.Minute, "the new key", func() bool { return c.call(t, "GET", path, nil, limited).status == 200 })
	c.call(t, "POST", path+"/run", nil, limited).shows(t, 200)
	c.call(t, "POST", path+"/run", nil, limited).shows(t, 429, `"name":"key_msgs"`)
	c.call(t, "PUT", path, `{"queue":"second","cron":"@daily","payload":1}`).shows(t, 200)
	c.call(t, "POST", path+"/run", nil).shows(t, 403, `"code":"quota_exceeded"`, `"name":"queues"`)
}
