package broker

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

// largeMessages is the number of messages in a large write. Two fit a segment.
const largeMessages = 6

func largeText(i int) string { return strings.Repeat(fmt.Sprint(i), 50_000) }

// largeItems returns the JSON array of a large write to q. members is added to each item.
func largeItems(members string) string {
	items := make([]string, largeMessages)
	for i := range items {
		items[i] = fmt.Sprintf(`{"queue":"q","transactionId":"m%d","payload":%q%s}`, i, largeText(i), members)
	}
	return "[" + strings.Join(items, ",") + "]"
}

// wantSplit checks that one commit has stored a large write in a queue as three segments.
func (w *world) wantSplit(queue string) {
	w.t.Helper()
	var segments, commits, largest int
	err := w.pool.QueryRow(w.t.Context(), `SELECT count(*), count(DISTINCT s.xmin::text), max(s.raw_bytes) FROM queen.log_segments s
JOIN queen.log_partitions p ON p.id = s.partition_id JOIN queen.queues q ON q.id = p.queue_id
WHERE q.name = $1 AND s.raw_bytes > 1000`, queue).Scan(&segments, &commits, &largest)
	if err != nil || segments != 3 || commits != 1 || largest > segment.SplitBytes {
		w.t.Errorf("%d segments of up to %d bytes in %d commits, want 3 in 1; %v", segments, largest, commits, err)
	}
}

func TestEveryLargeWriteIsSplit(t *testing.T) {
	t.Parallel()
	push := func(w *world) { w.push(`{"items":` + largeItems("") + `}`) }
	for name, write := range map[string]func(*world){
		"push": push,
		"repeated push": func(w *world) {
			push(w)
			push(w)
		},
		"encrypted push": func(w *world) {
			w.encrypt("q", true)
			push(w)
		},
		"push with dedupUntil and a duplicate": func(w *world) {
			w.one("q", "small")
			duplicate := `[{"queue":"q","transactionId":"small","payload":1,"dedupUntil":"finished"},`
			w.push(`{"items":` + duplicate + largeItems(`,"dedupUntil":"finished"`)[1:] + `}`)
		},
		"transaction": func(w *world) { w.transact(nil, `{"type":"push","items":`+largeItems("")+`}`) },
		"timers": func(w *world) {
			var ops []string
			for i := range largeMessages {
				payload := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "%q", largeText(i)))
				ops = append(ops, fmt.Sprintf(`{"op":"schedule","queue":"q","timerKey":"m%d","txn":"m%[1]d","delayMs":0,"payload":%q}`, i, payload))
			}
			w.schedule(ops...)
			testkit.Eventually(w.t, testkit.Patience, "the timers to fire", func() bool { return w.pendingTimers("q") == 0 })
		},
		"stream cycle": func(w *world) {
			w.one("source", "m")
			source := only(w.t.(*testing.T), w.pop("source")).PartitionID
			query := decode[wire.StreamRegistered](w.t,
				w.do("POST", "/streams/v1/queries", `{"name":"s","source_queue":"source","config_hash":"h"}`).want(w.t, 200))
			w.mustSucceed("/streams/v1/cycle", fmt.Sprintf(`{"query_id":%q,"partition_id":%q,"push_items":%s}`,
				query.QueryID, source, largeItems("")))
		},
		"redrive": func(w *world) {
			w.bulk("q", "Default", largeMessages)
			_, err := w.pool.Exec(w.t.Context(), `UPDATE queen.log_dlq SET payload = to_json(repeat((offset_ - 1)::text, 50000))::text::bytea`)
			if err != nil {
				w.t.Fatal(err)
			}
			w.ended(w.redrive(`{"queue":"q"}`).ID)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := serveTimers(t, pgtest.Reused(t), with(testKey(t, 1)))
			write(w)
			w.wantSplit("q")
			got := w.payloads("q", "Default")
			for i, payload := range got[len(got)-largeMessages:] {
				if payload != fmt.Sprintf("%q", largeText(i)) {
					t.Errorf("message %d is %.20s", i, payload)
				}
			}
		})
	}
}

func TestALargeSpooledPushIsSplit(t *testing.T) {
	t.Parallel()
	w, cable, _ := setupWithSpool(t, nil)
	w.one("q", "small")
	cable.pull()
	w.buffered(`{"items":` + largeItems("") + `}`)
	cable.plugIn()
	w.drained()
	w.wantSplit("q")
}

func TestALargeKafkaBatchIsSplitAndStoredOnce(t *testing.T) {
	t.Parallel()
	p := newKafkaProducer(t)
	var words string
	for i := range largeMessages {
		words += " v" + largeText(i)
	}
	p.want("the batch", 0, words, largeMessages, nil)
	p.onNewBroker(testKey(t, 1)).want("its retry", 0, words, 0, nil)
	p.wantSplit("t")
	p.wantStored(words)
}
