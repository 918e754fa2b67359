package kafka

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/valyala/fasthttp"
)

// idleTopic is a Session whose fetches wait in vain.
type idleTopic struct {
	*scripted
	charged int
}

func (s *idleTopic) Do(call *Call) (*fasthttp.Response, time.Duration) {
	if !call.Cost.Continues {
		s.charged++
	}
	time.Sleep(call.Hold)
	return s.scripted.Do(call)
}

func TestEmptyFetchesAreFreeOnlyForALongPoll(t *testing.T) {
	t.Parallel()
	for waitMillis, want := range map[int32]int{500: 2, 100: 600} {
		synctest.Test(t, func(t *testing.T) {
			s := &idleTopic{scripted: newScripted(nil)}
			c := &conn{server: &Server{}, session: s, stream: s, header: make([]byte, 8)}
			for range 60_000 / waitMillis {
				c.start = time.Now()
				c.fetch(&kmsg.FetchRequest{Version: 11, MaxWaitMillis: waitMillis, MinBytes: 1, SessionEpoch: -1})
			}
			if s.charged != want {
				t.Errorf("a minute of fetches that wait %d ms costs %d requests, want %d", waitMillis, s.charged, want)
			}
		})
	}
}
