package e2e

import (
	"fmt"
	"slices"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// noRefill is a rate at which only the burst counts, so that a result does not depend on the speed of the machine.
const noRefill = 0.001

// The traffic of the rows for rates.
const trafficPushes, trafficBatch = 12, 5

// newLimitedTenant creates a plan with these limits, and a cluster on it.
func (a adminClient) newLimitedTenant(limits m) (plan, slug string, queues adminClient) {
	plan = a.newPlan()
	a.want(200, "PATCH /plans/"+plan, m{"limits": limits})
	slug, queues = a.newTenantOn(plan)
	return plan, slug, queues
}

// runTraffic pushes a batch after each pause, and lets each group consume it. It returns how many pushes and pops were refused,
// and the time between the pushes as it turned out.
func (a adminClient) runTraffic(groups int, pauses []time.Duration) (refused int, gaps []time.Duration) {
	last := time.Now()
	for _, pause := range pauses {
		time.Sleep(time.Until(last.Add(pause))) // this is the traffic's pace, and waits for nothing
		r := a.do("POST /api/v1/push", items("q", "p", uniqueSlug(), trafficBatch))
		gaps = append(gaps, time.Since(last))
		last = time.Now()
		if r.status != 201 {
			refused++
			continue
		}
		for group := range groups {
			pop := fmt.Sprintf("GET /api/v1/pop/queue/q?consumerGroup=g%d&subscriptionMode=all&autoAck=true&batch=100", group)
			if a.do(pop, nil).status == 429 {
				refused++
			}
		}
	}
	return refused, gaps
}

// neededRate returns the lowest message rate, with the default burst of two seconds, at which that traffic passes.
func neededRate(groups int, gaps []time.Duration) float64 {
	passes := func(rate float64) bool {
		level := 2 * rate
		for _, gap := range gaps {
			level = min(2*rate, level+rate*gap.Seconds())
			if level < trafficBatch {
				return false
			}
			level -= float64(trafficBatch * (1 + groups))
		}
		return true
	}
	rate := 1.0
	for !passes(rate) {
		rate++
	}
	return rate
}

func (a adminClient) limitLevel(slug, name string) wire.LimitLevel {
	levels := decode[wire.EffectiveLimits](a.t, a.get("/clusters/"+slug+"/effective").body).Levels
	return levels[slices.IndexFunc(levels, func(l wire.LimitLevel) bool { return l.Name == name })]
}

func forecastSuggestion(groups int) func(adminClient) {
	return func(op adminClient) {
		t := op.t
		_, slug, queues := op.newLimitedTenant(m{"max_msgs_per_sec": 1, "msgs_burst": 10})
		_, gaps := queues.runTraffic(groups, slices.Repeat([]time.Duration{time.Second / 6}, trafficPushes))
		var suggested *wire.LimitSuggestion
		testkit.Eventually(t, testkit.Patience, "a suggestion", func() bool {
			suggested = decode[wire.LimitHistory](t, queues.get("/api/console/limits/msgs/history").body).Suggested
			return suggested != nil
		})
		if needed := neededRate(groups, gaps); suggested.Rate > 2*needed {
			t.Errorf("the suggestion is %v a second, but %v suffice", suggested.Rate, needed)
		}

		op.want(200, "PATCH /clusters/"+slug+"/overrides", m{"max_msgs_per_sec": suggested.Rate, "msgs_burst": suggested.Burst})
		testkit.Eventually(t, testkit.Patience, "the new burst to fill", func() bool {
			l := op.limitLevel(slug, "msgs")
			return *l.Limit == suggested.Rate && *l.Used == 0
		})
		if refused, _ := queues.runTraffic(groups, gaps); refused > 0 {
			t.Errorf("the suggested %v a second refused %d of %d pushes", suggested.Rate, refused, trafficPushes)
		}
	}
}

// previewCluster returns what a patch would do to each limit that it lists.
func (a adminClient) previewCluster(slug string, patch m) map[string]wire.PlanImpact {
	var p wire.PlanPreview
	testkit.Eventually(a.t, testkit.Patience, "a complete preview", func() bool {
		p = decode[wire.PlanPreview](a.t, a.want(200, "POST /clusters/"+slug+"/preview", patch).body)
		return len(p.Warnings) == 0
	})
	impacts := map[string]wire.PlanImpact{}
	for _, impact := range slices.Concat(p.Items, p.Remaining) {
		impacts[impact.Limit] = impact
	}
	return impacts
}

// The traffic is repeated in a second cluster, which starts with the new plan's whole burst.
func forecastPlan(groups int, limits m) func(adminClient) {
	return func(op adminClient) {
		limits["max_msgs_per_sec"] = noRefill
		atOnce := make([]time.Duration, trafficPushes)
		_, slug, queues := op.newLimitedTenant(m{"max_msgs_per_sec": noRefill, "msgs_burst": 30})
		plan, _, twin := op.newLimitedTenant(limits)
		queues.runTraffic(groups, atOnce)
		impacts := op.previewCluster(slug, m{"plan": plan})

		forecast := int(impacts["msgs"].Refused + impacts["req"].Refused)
		refused, _ := twin.runTraffic(groups, atOnce)
		tolerance := 1
		if limits["req_burst"] != nil {
			tolerance = refused * groups // it includes the pops that the refused pushes would have caused
		}
		if (forecast == 0) != (refused == 0) || forecast < refused-1 || forecast > refused+tolerance {
			op.t.Errorf("%d refusals were forecast, and %d happened", forecast, refused)
		}
	}
}

func forecastCountAtLevel(op adminClient) {
	plan, slug, queues := op.newLimitedTenant(m{"max_queues": 5})
	queues.want(201, "POST /api/v1/push", items("first", "p", "t", 1))
	patch := m{"limits": m{"max_queues": 1}}
	op.preview(plan, patch).has(`{"items":[{"cluster":%q,"limit":"queues","allowed":1,"peak":1,"over_now":false}]}`, slug)

	op.want(200, "PATCH /plans/"+plan, patch)
	testkit.Eventually(op.t, testkit.Patience, "the new limit", func() bool { return *op.limitLevel(slug, "queues").Limit == 1 })
	queues.want(403, "POST /api/v1/push", items("second", "p", "t", 1))
}

func forecastStorage(raised int) func(adminClient) {
	pushAll := func(queues adminClient) (refused int64) {
		for range 30 {
			payload := fmt.Sprint(time.Now().UnixNano(), uniqueSlug(), time.Now(), time.Now().UnixMicro())
			if queues.do("POST /api/v1/push", m{"items": []m{{"queue": "q", "payload": payload}}}).status != 201 {
				refused++
			}
		}
		return refused
	}
	return func(op adminClient) {
		_, slug, queues := op.newLimitedTenant(m{"max_retained_bytes": 1000})
		plan, _, twin := op.newLimitedTenant(m{"max_retained_bytes": raised})
		before := pushAll(queues)
		forecast := op.previewCluster(slug, m{"plan": plan})["storage"]
		if before == 0 || forecast.RefusedBefore != before {
			op.t.Errorf("%d pushes were refused for storage, but the preview says %d", before, forecast.RefusedBefore)
		}
		// Stored bytes are compressed and measured with a delay, so the count is an estimate.
		if after := pushAll(twin); (forecast.Refused == 0) != (after == 0) || forecast.Refused > before {
			op.t.Errorf("%d refusals were forecast, and %d happened", forecast.Refused, after)
		}
	}
}

// retentionPatience allows for a busy broker, whose retention runs only once a minute.
const retentionPatience = 3 * time.Minute

// The queue has five unread messages from before its plan limited retention to a second.
func forecastRetention(policy string, options m) func(adminClient) {
	return func(op adminClient) {
		t := op.t
		plan, slug, queues := op.newLimitedTenant(m{})
		const previewPath = "/api/v1/resources/queues/q/retention-preview?"
		stored := func(queue string) int64 {
			return decode[struct{ Pending int64 }](t, queues.get("/api/v1/resources/queues/"+queue+"/depth").body).Pending
		}
		queues.want(201, "POST /api/v1/push", items("q", "p", "t", 5))
		queues.want(201, "POST /api/v1/push", items("control", "p", "t", 1))
		testkit.Eventually(t, testkit.Patience, "the messages to age", func() bool {
			return decode[wire.RetentionPreview](t, queues.get(previewPath+"maxWaitTimeSeconds=1").body).Messages == 5
		})
		op.want(200, "PATCH /plans/"+plan, m{"limits": m{"max_retention_seconds": 1}, "unbounded_retention": policy})
		testkit.Eventually(t, testkit.Patience, "the new plan", func() bool { return op.limitLevel(slug, "retention").Limit != nil })

		query := ""
		for name, value := range options {
			if name != "retryLimit" {
				query += fmt.Sprintf("%s=%v&", name, value)
			}
		}
		preview := queues.do("GET "+previewPath+query, nil)
		saved := queues.do("POST /api/v1/configure", m{"queue": "q", "mode": "merge", "options": options})
		if preview.status != saved.status {
			t.Fatalf("the preview got %d, and saving got %d %s", preview.status, saved.status, saved.body)
		}

		// The control queue shows when retention has run since the change.
		expire := m{"retentionEnabled": true, "retentionSeconds": 1}
		queues.want(200, "POST /api/v1/configure", m{"queue": "control", "mode": "merge", "options": expire})
		testkit.Eventually(t, retentionPatience, "retention to run", func() bool { return stored("control") == 0 })
		forecast := decode[wire.RetentionPreview](t, preview.body).Messages
		testkit.Eventually(t, retentionPatience, "the counted messages to be deleted", func() bool { return 5-stored("q") >= forecast })
		if deleted := 5 - stored("q"); deleted != forecast {
			t.Errorf("the review counted %d messages, and %d were deleted", forecast, deleted)
		}
	}
}

// The group has caught up with four messages.
func forecastSeek(backlog int, to string) func(adminClient) {
	return func(op adminClient) {
		_, _, queues := op.newLimitedTenant(m{})
		pop := func() int {
			r := queues.do("GET /api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all&autoAck=true&batch=100", nil)
			if r.status == 204 {
				return 0
			}
			return len(decode[struct{ Messages []m }](op.t, r.body).Messages)
		}
		queues.want(201, "POST /api/v1/push", items("q", "p", "old", 4))
		pop()
		const group = "/api/v1/consumer-groups/g/queues/q"
		queues.get(group+"/seek-preview?timestamp="+to).has(`{"backlog":%d,"partitions":1,"future":%t}`, backlog, backlog == 0)

		moved := queues.want(200, "POST "+group+"/seek", m{"timestamp": to})
		if warned := decode[m](op.t, moved.body)["warnings"] != nil; warned != (backlog == 0) {
			op.t.Errorf("got %s, want a warning only for a time in the future", moved.body)
		}
		queues.want(201, "POST /api/v1/push", items("q", "p", "new", 1))
		if got := pop(); got != backlog+1 {
			op.t.Errorf("%d messages were delivered, want the backlog of %d and the new one", got, backlog)
		}
	}
}
