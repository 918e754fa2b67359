package main

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/internal/network/httpkit"
)

const (
	// fullWindow is more than ten times the ids that a deduplication cache of 1 MiB holds.
	fullWindow     = 1_000_000
	dedupProducers = 4
	dedupBatch     = 1000
)

// dedupIDs returns the next transaction id of each kind. The broker replaces an empty one.
var dedupIDs = map[string]func() string{
	"broker": func() string { return "" },
	"sdk":    func() string { return httpkit.NewUUID().String() },
	"own":    func() string { return fmt.Sprintf("order-%012d", messageSerial.Add(1)) },
}

// deduplication compares pushes to an empty window with those to a window of ten times the cache.
func (w *world) deduplication() group {
	g := group{name: "dedup"}
	for _, ids := range []string{"broker", "sdk", "own"} {
		g.cases = append(g.cases,
			kase{ids + "-empty", "push of 1,000 with " + ids + " ids, empty window", w.pushToWindow(ids, false)},
			kase{ids + "-full", "the same with a window of ten times the cache", w.pushToWindow(ids, true)})
		r := ratio{"full window / empty, " + ids + " ids", ids + "-full", ids + "-empty", 0.8, 0.95}
		if ids == "own" {
			r.floor, r.target = 0, 0
		}
		g.ratios = append(g.ratios, r)
	}
	g.bounds = []bound{
		{"ids searched per message with broker ids", "broker-full", func(s sample) float64 { return s.searched }, 1, 0.1},
		{"ids searched per message with sdk ids", "sdk-full", func(s sample) float64 { return s.searched }, 1, 0.1},
		{"ids searched per message with own ids", "own-full", func(s sample) float64 { return s.searched }, 0, 0},
	}
	w.historyCases(&g)
	return g
}

// pushToWindow measures a new broker. If full is set, it has a small cache, and another broker fills the window first.
func (w *world) pushToWindow(ids string, full bool) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, d time.Duration) (sample, error) {
		dsn, err := w.openCell(ctx)
		if err != nil {
			return sample{}, err
		}
		brokers, fill, queue := [][]string{nil, nil}, int64(0), fresh("dedup")
		if full {
			brokers[1], fill = []string{"QUEENGATE_BROKER_DEDUP_CACHE_MB=1"}, fullWindow
		}
		return w.started(ctx, dsn, brokers, func(all []*lone) (sample, error) {
			for i, messages := range []int64{fill, 0} { // the second broker loads its cache
				if _, err := w.pushIDs(all[i], queue, ids, func(sent int64) bool { return sent < messages && ctx.Err() == nil }); err != nil {
					return sample{}, err
				}
			}
			end := time.Now().Add(d)
			return w.pushIDs(all[1], queue, ids, func(int64) bool { return time.Now().Before(end) })
		})
	}
}

// pushIDs has each producer push a batch to its own partition, and further ones while more is true.
func (w *world) pushIDs(b *lone, queue, ids string, more func(sent int64) bool) (sample, error) {
	t, err := newTarget(w, "http://"+b.addr, nil, "")
	if err != nil {
		return sample{}, err
	}
	conns, hangUp, err := t.connect(dedupProducers)
	if err != nil {
		return sample{}, err
	}
	defer hangUp()
	before, err := searchedIDs(b)
	if err != nil {
		return sample{}, err
	}
	at := w.open()
	var sent atomic.Int64
	err = workers(dedupProducers, func(i int) error {
		var body []byte
		for again := true; again; again = more(sent.Add(dedupBatch)) {
			body = append(body[:0], `{"items":[`...)
			for k := range int64(dedupBatch) {
				body = fmt.Appendf(body, `{"queue":"%s","partition":"p%d","transactionId":"%s","payload":%s},`, queue, i, dedupIDs[ids](), payloadOf(k))
			}
			if err := conns[i].expect(201, "push", t.post("/api/v1/push", append(bytes.TrimSuffix(body, []byte(",")), "]}"...))); err != nil {
				return err
			}
		}
		return nil
	})
	s := at.close(sent.Load())
	if err != nil {
		return s, err
	}
	after, err := searchedIDs(b)
	s.searched = (after - before) / float64(sent.Load())
	return s, err
}

// searchedIDs returns how many ids a broker's searches have read, or 0 if its release does not count them.
func searchedIDs(b *lone) (float64, error) {
	metrics, err := b.get("/metrics")
	for line := range strings.Lines(metrics) {
		if value, ok := strings.CutPrefix(line, "queengate_broker_dedup_searched_ids_total "); ok {
			return strconv.ParseFloat(strings.TrimSpace(value), 64)
		}
	}
	return 0, err
}
