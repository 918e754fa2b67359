package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// kvBatch is the number of keys in a request.
const kvBatch = 250

// kvPaths are the reads of the key-value store that must not depend on the size of a namespace.
func (w *world) kvPaths() []pathRow {
	return []pathRow{
		{
			name: "kv-get-many", feature: "KV getMany of 250 keys", via: "HTTP",
			input: "A namespace of %d keys that is newer than the statistics", yardstick: "250 gets in one request",
			small: sizeRange{5000, 10_000}, large: sizeRange{40_000, 60_000}, target: 2, run: w.getManyInNewNamespace,
		},
	}
}

// forKeys fills a format with each of kvBatch keys, which start at first and are step apart, and joins the results with commas.
func forKeys(format string, first, step int) string {
	parts := make([]string, kvBatch)
	for i := range parts {
		parts[i] = fmt.Sprintf(format, first+i*step)
	}
	return strings.Join(parts, ",")
}

// runKV bypasses the gateway, whose plan limits the rate of operations.
func (w *world) runKV(operations string) error {
	return w.broker.call("POST", "/api/v1/kv", `{"operations":[`+operations+`]}`, nil)
}

func (w *world) fillNamespace(namespace string, keys int) error {
	put := `{"op":"put","ns":"` + namespace + `","key":"k%d","value":1,"ttlSeconds":600}`
	for first := 0; first < keys; first += kvBatch {
		if err := w.runKV(forKeys(put, first, 1)); err != nil {
			return err
		}
	}
	return nil
}

func (w *world) getManyInNewNamespace(ctx context.Context, keys int) (costs pathCosts, err error) {
	if err := w.fillNamespace(fresh("old"), 5000); err != nil {
		return costs, err
	}
	if _, err := w.db.Exec(ctx, "ANALYZE queen.kv; ALTER TABLE queen.kv SET (autovacuum_enabled = false)"); err != nil {
		return costs, err
	}
	defer func() {
		_, resetErr := w.db.Exec(ctx, "ALTER TABLE queen.kv RESET (autovacuum_enabled)")
		err = errors.Join(err, resetErr)
	}()
	namespace := fresh("new")
	if err := w.fillNamespace(namespace, keys); err != nil {
		return costs, err
	}
	costOf := func(operations string) (time.Duration, error) {
		return w.serverCPUPerStep(func() error { return w.runKV(operations) })
	}
	step := keys / kvBatch
	measured, err := costOf(`{"op":"getMany","ns":"` + namespace + `","keys":[` + forKeys(`"k%d"`, 0, step) + `]}`)
	yardstick, yardstickErr := costOf(forKeys(`{"op":"get","ns":"`+namespace+`","key":"k%d"}`, 0, step))
	return cpuCosts(measured, yardstick, "request"), errors.Join(err, yardstickErr)
}
