//go:build compat

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

type apiCall = func(method, path, body string) reply

// writeLargePush stores 300 KB in one push. The check repeats that push, and reads its messages.
func writeLargePush(t *testing.T, writer apiCall, queue string) (check func(reader apiCall)) {
	const messages = 30
	payload := func(i int) string { return fmt.Sprintf(`"%d%s"`, i, strings.Repeat("x", 10_000)) }
	items := make([]string, messages)
	for i := range items {
		items[i] = fmt.Sprintf(`{"queue":%q,"transactionId":"m%d","payload":%s}`, queue, i, payload(i))
	}
	push := `{"items":[` + strings.Join(items, ",") + `]}`
	writer("POST", "/push", push).shows(t, 201)

	return func(reader apiCall) {
		if retry := reader("POST", "/push", push); strings.Count(string(retry.body), `"duplicate"`) != messages {
			t.Errorf("%s: the retry got %s", queue, retry.body)
		}
		got := decode[apitest.Popped](t, reader("GET", "/pop/queue/"+queue+"?batch=100&wait=true", "").body).Messages
		if len(got) != messages {
			t.Fatalf("%s: got %d messages, want %d", queue, len(got), messages)
		}
		for i, message := range got {
			if string(message.Data) != payload(i) {
				t.Errorf("%s: message %d is %.20s", queue, i, message.Data)
			}
		}
	}
}

func TestReleasedAndCurrentBrokersShareLargePushes(t *testing.T) {
	old, today := brokersSideBySide(t, lastRelease(t))
	writeLargePush(t, old, "released")(today)
	writeLargePush(t, today, "current")(old)
}

// Since format 11, a large push is stored as several segments.
func TestReleasedLargePushesAreKept(t *testing.T) {
	forReleases(t, 1, func(t *testing.T, rel release) {
		dir := testkit.ScratchDir(t)
		s := startRelease(t, rel.server(), dir)
		api := func(method, path, body string) reply {
			login := s.proc.Credentials
			return plainRequest(t, method, login.GatewayURL+"/api/v1"+path, "Bearer "+login.APIKey, body)
		}
		check := writeLargePush(t, api, "q")
		s.stop(t)

		s = startRelease(t, stack.Binary(t), dir)
		check(api)
		var segments int
		noError(t, s.db.QueryRow(t.Context(), "SELECT count(*) FROM queen.log_segments").Scan(&segments))
		if split := segments > 1; split != (rel.format() >= 11) {
			t.Errorf("the push has %d segments", segments)
		}
	})
}
