package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// The upstream of the tests is a process too: this one again.
func TestMain(m *testing.M) {
	if os.Getenv(upstreamVariable) != "" {
		main()
	}
	os.Exit(m.Run())
}

func TestTheUpstreamAnswersAGatewaysQuestions(t *testing.T) {
	t.Parallel()
	ours, theirs := net.Pipe()
	if err := ours.SetDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	u := &upstream{}
	ended := make(chan error, 1)
	go func() { ended <- u.converse(theirs) }()
	c := &conn{Conn: ours, in: make([]byte, 0, 64)}
	tenant := uuid.New()
	question, err := json.Marshal(wire.UsageQuestion{Tenants: []uuid.UUID{tenant}})
	if err != nil {
		t.Fatal(err)
	}
	asked := fmt.Sprintf("POST /internal/v1/tenants/usage HTTP/1.1\r\nHOST: h\r\ncontent-LENGTH: %d\r\n\r\n%s", len(question), question)
	ask := func(request string, status int, into any) {
		t.Helper()
		got, body, err := c.do([]byte(request))
		if err == nil {
			err = json.Unmarshal(body, into)
		}
		if err != nil || got != status {
			t.Fatalf("%q: %d %s: %v", request, got, body, err)
		}
	}
	var any any
	ask("GET /livez HTTP/1.1\r\n\r\n", 200, &any)
	ask("GET /readyz HTTP/1.1\r\n\r\n", 200, &any)
	page := wire.NamesPage{More: true}
	if ask("GET /internal/v1/tenants/"+tenant.String()+"/names?limit=2 HTTP/1.1\r\n\r\n", 200, &page); page.Names == nil || page.More {
		t.Errorf("names: %+v", page)
	}
	var usage wire.UsageAnswer
	if ask(asked, 200, &usage); len(usage.Tenants) != 1 || usage.Tenants[0].Tenant != tenant || usage.Tenants[0].ComputedAt.IsZero() {
		t.Errorf("usage: %+v", usage)
	}
	ask("POST /api/v1/push HTTP/1.1\r\ncontent-length: 2\r\n\r\n{}", 201, &any)
	ask("GET "+heldPath+" HTTP/1.1\r\n\r\n", 200, &any)
	ours.Close()
	<-ended
}

// One worker calls ten times a second; the call due first in the window takes as long as it says and the others 10 ms. What
// was due meanwhile waited, and is called even when the window has ended.
func TestAnEvenRateCountsTheWaitForALateAnswer(t *testing.T) {
	t.Parallel()
	for _, x := range []struct{ takes, p50, p99 time.Duration }{
		// 750, 660, 570, 480, 390, 300, 210, 120, 30 and 10 ms.
		{750 * time.Millisecond, 390 * time.Millisecond, 750 * time.Millisecond},
		// 2,000, 1,910, 1,820, … and 1,190 ms.
		{2 * time.Second, 1640 * time.Millisecond, 2 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			st := &stage{profile: unprofiled}
			s, err := st.measure(t.Context(), time.Second, calls{workers: 1, perSecond: 10, call: func(int) error {
				if time.Since(began) == settleIn {
					time.Sleep(x.takes)
					return nil
				}
				time.Sleep(10 * time.Millisecond)
				return nil
			}})
			if err != nil || s.rate != 10 || s.p50 != x.p50 || s.p99 != x.p99 {
				t.Errorf("%v: %.1f a second, p50 %v, p99 %v, want 10, %v, %v: %v", x.takes, s.rate, s.p50, s.p99, x.p50, x.p99, err)
			}
		})
	}
}

func TestALoadCountsWhatBeginsAndEndsInTheWindow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		st := &stage{profile: unprofiled}
		s, err := st.measure(t.Context(), time.Second, calls{workers: 2, call: func(int) error {
			time.Sleep(100 * time.Millisecond)
			return nil
		}})
		if err != nil || s.rate != 20 || s.p50 != 100*time.Millisecond {
			t.Errorf("%.1f a second, p50 %v, want 20, 100ms: %v", s.rate, s.p50, err)
		}
		broken := errors.New("broken")
		if _, err := st.measure(t.Context(), time.Second, calls{workers: 2, call: func(i int) error {
			time.Sleep(time.Duration(1+i) * time.Millisecond)
			if i == 1 {
				return broken
			}
			return nil
		}}); !errors.Is(err, broken) || strings.Contains(err.Error(), "canceled") {
			t.Errorf("a call failed, and the load says: %v", err)
		}
	})
}
