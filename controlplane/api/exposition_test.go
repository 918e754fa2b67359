package control

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestExpositionGroupsSeriesByMetric(t *testing.T) {
	t.Parallel()
	var e exposition
	e.table(family{"unused", "gauge", "No rows."})
	table := e.table(family{"a", "gauge", "First."}, family{"b", "counter", "Second."})
	wantA, wantB := []string{"# HELP a First.\n# TYPE a gauge\n"}, []string{"# HELP b Second.\n# TYPE b counter\n"}
	long := strings.Repeat("x", 300)
	for i := range int64(500) { // several blocks
		table.add("c", []string{"queue", "\"\\\n" + long}, -i, i<<50)
		labels := `{cluster="c",queue="\"\\\n` + long + `"} `
		wantA = append(wantA, "a"+labels+strconv.FormatInt(-i, 10)+"\n")
		wantB = append(wantB, "b"+labels+strconv.FormatInt(i<<50, 10)+"\n")
	}
	res, err := e.response()
	if err != nil {
		t.Fatal(err)
	}
	w := httptest.NewRecorder()
	res.stream.send(w)
	want := strings.Join(wantA, "") + strings.Join(wantB, "")
	if got := w.Body.String(); got != want || res.stream.size != len(want) {
		t.Errorf("got %d bytes, of which %d were announced, want %d:\n%.500s", len(got), res.stream.size, len(want), got)
	}
}

func TestExpositionHoldsAFractionOfItsTextUpToALimit(t *testing.T) {
	t.Parallel()
	var e exposition
	groups := e.table(groupFamilies...)
	addRows := func() {
		for range 10_000 {
			groups.add("team-1000", []string{"queue", "queue-10", "group", "workers"}, 50_000, 90, 2, 0, 0, 0)
		}
	}
	addRows()
	if e.heldBytes > e.textBytes/5 {
		t.Errorf("%d bytes are held for a text of %d", e.heldBytes, e.textBytes)
	}
	e.heldBytes = maxExpositionBytes - seriesBlockBytes
	addRows()
	if _, err := e.response(); !errors.Is(err, errTooManySeries) || e.heldBytes > maxExpositionBytes+seriesBlockBytes {
		t.Errorf("got %v with %d bytes held", err, e.heldBytes)
	}
}

// unreadResponse keeps the body unread, as a gateway does for a client that has stalled.
type unreadResponse struct {
	http.ResponseWriter
	body io.Reader
}

func (r *unreadResponse) StreamBody(body io.Reader, _ int) { r.body = body }

func TestAStreamEndsWithItsClientOrItsTimeLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ended := make(chan struct{}, 2)
		start := func() *unreadResponse {
			w := new(unreadResponse)
			write := func(w io.Writer) error {
				_, err := io.WriteString(w, "text")
				return err
			}
			(&stream{size: 4, write: write, done: func() { ended <- struct{}{} }}).send(w)
			return w
		}
		gone, stalled := start(), start()
		_ = gone.body.(io.Closer).Close() // a pipe's Close never fails
		synctest.Wait()
		if len(ended) != 1 {
			t.Fatalf("%d streams have ended, want that of the client that has gone", len(ended))
		}
		time.Sleep(maxStreamTime)
		synctest.Wait()
		if _, err := io.ReadAll(stalled.body); !errors.Is(err, errReaderTooSlow) || len(ended) != 2 {
			t.Errorf("got %v, and %d streams have ended", err, len(ended))
		}
	})
}

func TestFurtherScrapesOfAllClustersAreRefused(t *testing.T) {
	t.Parallel()
	api := &API{scrapes: make(chan struct{}, 1)}
	api.scrapes <- struct{}{}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := getAllMetrics(&call{ctx: ctx, api: api}); !errors.Is(err, errScrapesBusy) {
		t.Errorf("got %v", err)
	}
}
