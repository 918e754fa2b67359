package check

import (
	"testing"

	"github.com/queengate/queengate/test/reliability/hist"
)

func TestDiskStallExplainsOnlyItsOwnDuration(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		requestMs, stallMs, laterMs int64 // the stall ends laterMs after the request
		want                        Verdict
	}{
		"a stall as long as the request": {200, 190, 0, NotJudged},
		"a shorter stall":                {200, 100, 0, Fail},
		"a stall after the request":      {200, 190, 190, Fail},
		"a request within the bound":     {40, 30, 0, Pass},
	} {
		s := tell(t)
		s.behind(hist.Cluster{})
		s.times("solo", 5*ms)
		s.times("beside", 5*ms)
		slowest := s.request(1, hist.AskArgs{Part: "beside"})
		s.now += c.requestMs * ms
		slowest.ok(&hist.AskAnswer{})
		s.now += c.laterMs * ms
		s.noted(hist.DiskStall, &hist.DiskStallNote{ForMs: c.stallMs})
		if got := s.judge().Rules[I2]; got.Verdict != c.want {
			t.Errorf("%s: I2 is %s (%s), want %s", name, got.Verdict, got.Reason, c.want)
		}
	}
}
