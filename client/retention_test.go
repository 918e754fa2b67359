package client

import (
	"testing"
	"time"
)

func TestAPeriodTakesEffectAlone(t *testing.T) {
	t.Parallel()
	minute := new(time.Minute)
	stored := func(options string) answer { return answer{status: 200, body: `{"options":{` + options + `}}`} }
	for name, tt := range map[string]struct {
		stored  answer
		options QueueOptions
		want    string
	}{
		"a new queue": {
			answer{status: 404, body: `{"error":"Queue not found","code":"not_found"}`},
			QueueOptions{Retention: minute},
			`{"retentionEnabled":true,"retentionSeconds":60}`,
		},
		"an inactive retention": {
			stored(`"retentionSeconds":5`),
			QueueOptions{CompletedRetention: minute},
			`{"completedRetentionSeconds":60,"retentionEnabled":true,"retentionSeconds":0}`,
		},
		"an inactive completed retention": {
			stored(`"completedRetentionSeconds":5`),
			QueueOptions{Retention: minute},
			`{"completedRetentionSeconds":0,"retentionEnabled":true,"retentionSeconds":60}`,
		},
		"an active retention": {
			stored(`"retentionEnabled":true,"retentionSeconds":5`),
			QueueOptions{CompletedRetention: minute},
			`{"completedRetentionSeconds":60,"retentionEnabled":true}`,
		},
	} {
		c, s := start(t, script(t, tt.stored, answer{status: 200, body: `{"configured":true}`}))
		_, err := c.Configure(t.Context(), "q", tt.options)
		if got := s.seen()[1].body; err != nil || got != `{"queue":"q","options":`+tt.want+`}` {
			t.Errorf("%s: sent %s, want the options %s; error: %v", name, got, tt.want, err)
		}
	}
}

func TestNoRetentionIsSetIfTheStoredOneCannotBeRead(t *testing.T) {
	t.Parallel()
	c, s := start(t, script(t, answer{status: 403, body: `{"error":"no","code":"forbidden"}`}))
	if _, err := c.Configure(t.Context(), "q", QueueOptions{Retention: new(time.Hour)}); err == nil || len(s.seen()) != 1 {
		t.Errorf("got %v after %d requests, want the error of the first", err, len(s.seen()))
	}
}
