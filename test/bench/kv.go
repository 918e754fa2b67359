package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// kvKeys is the size of the key space, for the broker and for pgbench.
const kvKeys = 10_000

func (w *world) keyValue() group {
	value := string(nextPayload())
	upsert := fmt.Sprintf("\\set key random(1, %d)\nINSERT INTO upserted VALUES (:key, '%s') ON CONFLICT (key) DO UPDATE SET value = excluded.value;\n", kvKeys, value)
	put := `"op":"put","ns":"values","ttlSeconds":3600,"value":` + value
	const incr = `"op":"incr","ns":"counters","ttlSeconds":3600,"delta":1`
	return group{
		name: "kv",
		prepare: func(ctx context.Context) error {
			_, err := w.anchor.Exec(ctx, `CREATE TABLE IF NOT EXISTS upserted (key int PRIMARY KEY, value text) WITH (fillfactor = 80)`)
			return err
		},
		cases: []kase{
			{"pg-upsert", "pgbench, one-row upsert over 10,000 keys, 64 clients", w.pgbench(upsert, producers)},
			{"kv-put", "KV put over 10,000 keys, 64 clients", w.broker.writeKeys(put, kvKeys)},
			{"kv-incr", "KV incr over 10,000 keys, 64 clients", w.broker.writeKeys(incr, kvKeys)},
			{"kv-incr-hot", "KV incr of one key, 64 clients", w.broker.writeKeys(incr, 1)},
		},
		ratios: []ratio{
			{"KV put / one-row upsert", "kv-put", "pg-upsert", 1, 1},
			{"KV incr / one-row upsert", "kv-incr", "pg-upsert", 1, 1},
			{"KV incr of one key / of 10,000", "kv-incr-hot", "kv-incr", 0, 0},
		},
	}
}

// writeKeys sends one operation per request, with the given members, to random keys.
func (t *target) writeKeys(members string, keys int64) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, d time.Duration) (sample, error) {
		conns, hangUp, err := t.connect(producers)
		if err != nil {
			return sample{}, err
		}
		defer hangUp()
		latencies := make([][]time.Duration, producers)
		window := t.w.open()
		err = workers(producers, func(i int) error {
			request := t.post("/api/v1/kv", []byte(`{"operations":[{`+members+`,"key":"000000"}]}`))
			key := request[bytes.LastIndex(request, []byte("000000")):][:6]
			for began := time.Now(); began.Sub(window.began) < d && ctx.Err() == nil; began = time.Now() {
				digits(key, rand.Int64N(keys))
				status, body, err := conns[i].do(request)
				if err != nil {
					return err
				}
				if !bytes.Contains(body, []byte(`"applied":true`)) {
					return fmt.Errorf("kv write: %d %s", status, body)
				}
				latencies[i] = append(latencies[i], time.Since(began))
			}
			return nil
		})
		all := slices.Concat(latencies...)
		s := window.close(int64(len(all)))
		s.p50, s.p99 = percentiles(all)
		return s, err
	}
}
