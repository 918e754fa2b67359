package findings

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// broker responds with the JSON for each path, without its query.
type broker map[string]string

func (b broker) read(path string, out any) error {
	path, _, _ = strings.Cut(strings.TrimPrefix(path, "/api/v1/"), "?")
	if b[path] == "" {
		return errors.New("no response for " + path)
	}
	return json.Unmarshal([]byte(b[path]), out)
}

func lines(card Attention) (all []string) {
	for _, item := range card.Items {
		all = append(all, strings.TrimSpace(fmt.Sprintf("%s: %s -> %s %s", item.Severity, item.Text, strings.TrimPrefix(item.Link, "/dashboard/"), item.Error)))
	}
	return all
}

func TestRulesAboutGroups(t *testing.T) {
	t.Parallel()
	polled := time.Now().Add(-150 * time.Second).Format(time.RFC3339)
	const blocked = `{"queue":"q","consumerGroup":"g","partition":"p","partitionId":"00000000-0000-0000-0000-000000000001","offset":0,"lastError":"boom",`
	for name, tt := range map[string]struct {
		group, options, blocked string
		want                    []string
	}{
		"healthy": {group: `"lagMessages":5,"lagSeconds":300`},
		"failing": {
			group: `"failing":true,"retrying":1200,"lagMessages":1200,"lagSeconds":900,"lastError":"card 4111"`,
			want:  []string{"critical: Jobs in q are failing for g, with 1,200 retrying -> queues/detail?group=g&queue=q&state=retrying&tab=jobs&cluster=c card 4111"},
		},
		"failing and behind": {group: `"failing":true,"lagMessages":9,"lagSeconds":5400`, options: `{"rateLimit":""}`, want: []string{
			"critical: Jobs in q are failing for g -> queues/detail?group=g&queue=q&state=running&tab=jobs&cluster=c",
			"warning: g is 1.5 h behind on q, with a backlog of 9 jobs -> groups/detail?group=g&queue=q&cluster=c",
		}},
		"blocked": {
			group: `"failing":true,"blockedPartitions":1,"lagMessages":9,"lagSeconds":900`, blocked: blocked + `"deliveries":3}`,
			want: []string{"critical: A message blocks g on q, partition p, after 3 attempts -> messages/detail?offset=0&partition=00000000-0000-0000-0000-000000000001&cluster=c boom"},
		},
		"postponed once": {group: `"blockedPartitions":1`, blocked: blocked + `"deliveries":1,"lagSeconds":29}`},
		"stopped": {
			group: `"stopped":true,"lagMessages":1,"lagSeconds":900,"lastPollAt":"` + polled + `"`,
			want:  []string{"critical: g stopped reading q 2 min ago, with a backlog of 1 job -> queues/detail?queue=q&tab=activity&cluster=c"},
		},
		"paused": {
			group: `"lagMessages":2,"lagSeconds":900,"pausedAt":"` + polled + `"`,
			want:  []string{"warning: g is paused on q, with a backlog of 2 jobs -> groups/detail?group=g&queue=q&cluster=c"},
		},
		"at its rate limit": {group: `"lagMessages":9,"lagSeconds":9000,"rateLimitedSeconds":8800`},
		"slower than its rate limit": {
			group: `"lagMessages":9,"lagSeconds":336,"rateLimitedSeconds":0`, options: `{"rateLimit":"1000/s"}`,
			want: []string{"warning: g is 5 min behind on q, with a backlog of 9 jobs -> groups/detail?group=g&queue=q&cluster=c"},
		},
		"delayed on purpose": {group: `"lagMessages":9,"lagSeconds":3700`, options: `{"delayedProcessing":3600}`},
	} {
		b := broker{
			"consumer-groups": `[{"name":"g","queue":"q",` + tt.group + `}]`, "resources/queues": `{"queues":[]}`,
			"resources/queues/q": `{"options":` + tt.options + `}`, "blocked-partitions": `{"partitions":[` + tt.blocked + `]}`,
		}
		got, err := OfQueues(b.read)
		if diff := cmp.Diff(tt.want, lines(Summarize(got.Findings, "c", true))); err != nil || diff != "" {
			t.Errorf("%s: %v (-want +got):\n%s", name, err, diff)
		}
	}
}

func TestCardShowsTheWorstThreeOfAKind(t *testing.T) {
	t.Parallel()
	queues := []string{`{"name":"unread","partitions":7,"noConsumerSeconds":301,"messages":{"pending":3}}`, `{"name":"new","noConsumerSeconds":300}`}
	for i := range 6 {
		queues = append(queues, fmt.Sprintf(`{"name":"q%d","messages":{"deadLetter":%[1]d}}`, i))
	}
	got, err := OfQueues(broker{
		"consumer-groups":  `[{"name":"__QUEUE_MODE__","queue":"a b&c","partitions":2,"failing":true}]`,
		"resources/queues": `{"queues":[` + strings.Join(queues, ",") + `]}`,
	}.read)
	if err != nil || !got.Backlog || got.Rows != 9 || len(got.Findings) != 7 {
		t.Fatalf("got %+v, %v", got, err)
	}
	want := []string{
		"critical: Jobs in a b&c are failing -> queues/detail?group=__QUEUE_MODE__&queue=a+b%26c&state=running&tab=jobs",
		"critical: The database's disk is full -> queues",
		"warning: unread has no consumer group, with a backlog of 3 jobs up to 5 min old -> queues/detail?queue=unread",
		"warning: 5 dead letters to review in q5 -> dead-letters?queue=q5",
		"warning: 4 dead letters to review in q4 -> dead-letters?queue=q4",
		"warning: 3 dead letters to review in q3 -> dead-letters?queue=q3",
		"warning: 2 more affected queues -> dead-letters",
	}
	if diff := cmp.Diff(want, lines(Summarize(append(got.Findings, OfDatabase("the database's disk is full")...), "", true))); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestCardShowsOneLinePerLimitAndABlockedClusterFirst(t *testing.T) {
	t.Parallel()
	var all []Finding
	for i, name := range []string{"msgs", "storage", "queues", "req", "payload", "batch"} {
		all = append(all, OfRefusals(name, name, int64(9-i), false, time.Now()))
	}
	for name, used := range map[string]int64{"storage": 100, "queues": 100, "fading": 77, "a": 81, "b": 82, "c": 83, "d": 84} {
		all = append(all, OfLimit(name, name, "Delete messages.", used, 100, true, false)...)
	}
	want := []string{
		"critical: Pushes are refused: the storage quota is full, and they resume at 90% of it; delete messages -> limits?limit=storage",
		"critical: msgs limit: 9 requests refused -> limits?limit=msgs",
		"critical: queues limit: 7 requests refused -> limits?limit=queues",
		"critical: req limit: 6 requests refused -> limits?limit=req",
		"warning: 2 more exceeded limits -> limits",
		"warning: d limit: 84% used -> limits?limit=d",
		"warning: c limit: 83% used -> limits?limit=c",
		"warning: 2 more nearly full limits -> limits",
	}
	if diff := cmp.Diff(want, lines(Summarize(all, "", true))); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestNamesCannotHideOrAddLines(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{
		"orders":                 "orders",
		"заказы 👩\u200d💻":        "заказы 👩\u200d💻",
		"orders ":                `"orders "`,
		"a\r\nBcc: \"x\"":        `"a\u000d\u000aBcc: \"x\""`,
		"a\u202eb\u2028":         `"a\u202eb\u2028"`,
		strings.Repeat("é", 101): strings.Repeat("é", 99) + "…",
	} {
		if got := Name(name); got != want {
			t.Errorf("Name(%q) = %s, want %s", name, got, want)
		}
	}
}
