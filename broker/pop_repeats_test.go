package broker

import (
	"fmt"
	"slices"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestAnAckNeverHitsAnotherMessageWithTheSameID(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for name, options := range map[string]string{"ordered": ``, "unordered": `,"unordered":true,"maxBatch":10`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b := pair(t)
			a.do("POST", "/api/v1/configure", `{"queue":"q","options":{"dedupWindowSeconds":0,"retryLimit":1`+options+`}}`).want(t, 200)
			for _, item := range [][2]string{{"x", "good 1"}, {"y", "good 2"}, {"x", "bad"}, {"x", "good 3"}, {"x", "good 4"}} {
				a.push(fmt.Sprintf(`{"items":[{"queue":"q","transactionId":%q,"payload":%q}]}`, item[0], item[1]))
			}
			var handled []string
			billed := 0
			for round := 0; ; round++ {
				got, n := a.popBilled("/queue/q?batch=10")
				if billed += n; len(got) == 0 {
					break
				}
				for _, m := range got {
					handled = append(handled, fmt.Sprintf("%s#%d", m.Data, m.DeliveryAttempt))
					status := "completed"
					if string(m.Data) == `"bad"` {
						status = "failed"
					}
					[]*world{a, b}[round%2].ack(status, "", m) // b has not cached the lease
					a.b.park.Reset()
				}
			}
			slices.Sort(handled)
			want := []string{`"bad"#1`, `"bad"#2`, `"good 1"#1`, `"good 2"#1`, `"good 3"#1`, `"good 4"#1`}
			var dead string
			err := a.pool.QueryRow(t.Context(), "SELECT string_agg(convert_from(payload, 'UTF8'), ',') FROM queen.log_dlq").Scan(&dead)
			if !slices.Equal(handled, want) || billed != 5 || dead != `"bad"` {
				t.Errorf("handled %v, billed %d, dead letters %s, %v", handled, billed, dead, err)
			}
		})
	}
}
