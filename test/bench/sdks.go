package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/controlplane/bootstrap"
	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// sdkPlan is a message rate that a tenant's pushes and deliveries share.
type sdkPlan struct {
	name        string
	rate, burst int
}

// The burst of the second plan is smaller than the SDKs' batch of 100, so they must split batches, and they lose
// rate whenever they wait longer than Retry-After.
var sdkPlans = []sdkPlan{{"limited", 1000, 1000}, {"small-burst", 100, 80}}

// sdkLimitedTime is long enough that the tokens left over at the end are at most a few percent of the plan's rate.
const sdkLimitedTime = 10 * time.Second

// sdks runs each SDK's batcher and consumer, through the drivers of the conformance suite.
func (w *world) sdks() group {
	g := group{name: "sdks", about: func() string {
		return "One process runs a batcher and a consumer with 4 handlers on 16 partitions. Payloads here are plain strings. " +
			"Unlimited rates count handled messages. Errors that reached the application: 0, since one fails the run."
	}}
	for _, d := range sdkdriver.Drivers {
		if !slices.Contains([]string{"go", "node", "python", "python-async"}, d.Name) {
			continue // Deno and Bun run the same SDK as Node
		}
		unlimited, limited, memory := "sdk-"+d.Name+"-unlimited", "sdk-"+d.Name+"-limited", "sdk-"+d.Name+"-memory"
		g.cases = append(g.cases,
			kase{unlimited, "pushed and handled without a rate limit", func(ctx context.Context, length time.Duration) (sample, error) {
				return w.sdkUnlimited(ctx, d, length)
			}},
			kase{limited, "pushes and deliveries under a plan", func(ctx context.Context, length time.Duration) (sample, error) {
				return w.sdkLimited(ctx, d, max(length, sdkLimitedTime))
			}},
			kase{memory, "a consumer's memory over 100,000 messages", func(ctx context.Context, _ time.Duration) (sample, error) {
				return w.sdkMemory(ctx, d)
			}})
		g.once = append(g.once, limited, memory)
		if d.Name != "go" {
			g.ratios = append(g.ratios, ratio{d.Name + " / Go, unlimited", unlimited, "sdk-go-unlimited", 0, 0})
		}
	}
	g.ratios = append(g.ratios, ratio{"Python, blocking / async", "sdk-python-unlimited", "sdk-python-async-unlimited", 0.5, 0.5})
	return g
}

// sdkMemory lets a consumer with default options work off a backlog. One that kept its messages would grow by over 80 MiB.
func (w *world) sdkMemory(ctx context.Context, d sdkdriver.Driver) (sample, error) {
	const messages, perPush = 100_000, 500
	url, key, queue := w.up.Credentials.GatewayURL, w.up.Credentials.APIKey, fresh("sdk")
	c, err := client.New(client.Options{URLs: []string{url}, Key: key})
	if err != nil {
		return sample{}, err
	}
	defer c.Close()
	items := slices.Repeat([]client.Item{{Queue: queue, Payload: strings.Repeat("x", 1024)}}, perPush)
	for range messages / perPush {
		if _, err := c.PushAll(ctx, items...); err != nil {
			return sample{}, err
		}
	}
	p, err := d.Start(ctx)
	if err != nil {
		return sample{}, err
	}
	defer p.Close()
	var statm struct{ Early, Late string }
	err = p.Call(ctx, map[string]any{
		"op": "drain", "client": map[string]any{"url": url, "key": key}, "queue": queue, "group": "bench", "from": "all", "count": messages,
	}, &statm)
	if err != nil {
		return sample{}, err
	}
	var mib [2]float64
	for i, text := range []string{statm.Early, statm.Late} {
		var size, resident int
		if _, err := fmt.Sscan(text, &size, &resident); err != nil {
			return sample{}, fmt.Errorf("read the driver's memory from %q: %w", text, err)
		}
		mib[i] = float64(resident*os.Getpagesize()) / (1 << 20)
	}
	return sample{figures: []figure{
		{"resident memory after 100,000 messages of 1 KiB", "MiB", mib[1], 0, 0},
		{"growth since message 20,000", "MiB", mib[1] - mib[0], 40, 40},
	}}, nil
}

// sdkLoad runs a driver's load command and returns the messages that it pushed and handled in time. An error that
// reaches the application fails the run.
func (w *world) sdkLoad(ctx context.Context, p *sdkdriver.Process, key string, length time.Duration, buffer int) (pushed, consumed int64, err error) {
	var r struct {
		Pushed, Consumed, Errors int64
		FirstError               any
	}
	err = p.Call(ctx, map[string]any{
		"op": "load", "client": map[string]any{"url": w.up.Credentials.GatewayURL, "key": key}, "queue": fresh("sdk"), "group": "bench",
		"durationMs": length.Milliseconds(), "partitions": 16, "payloadBytes": payloadBytes, "concurrency": 4, "batch": 200, "buffer": buffer,
	}, &r)
	switch {
	case err != nil:
	case r.Errors > 0:
		err = fmt.Errorf("%d errors reached the application, first: %v", r.Errors, r.FirstError)
	case r.Consumed == 0:
		err = fmt.Errorf("none of %d pushed messages was handled", r.Pushed)
	}
	return r.Pushed, r.Consumed, err
}

func (w *world) sdkUnlimited(ctx context.Context, d sdkdriver.Driver, length time.Duration) (sample, error) {
	p, err := d.Start(ctx)
	if err != nil {
		return sample{}, err
	}
	defer p.Close()
	window := w.open()
	_, consumed, err := w.sdkLoad(ctx, p, w.up.Credentials.APIKey, length, 1000)
	s := window.close(consumed)
	s.rate = float64(consumed) / length.Seconds() // without the driver's start and shutdown
	return s, err
}

// sdkLimited runs the plans at the same time, each with a new tenant.
func (w *world) sdkLimited(ctx context.Context, d sdkdriver.Driver, length time.Duration) (sample, error) {
	p, err := d.Start(ctx)
	if err != nil {
		return sample{}, err
	}
	defer p.Close()
	figures := make([]figure, len(sdkPlans))
	err = side(len(sdkPlans), func(i int) error {
		plan := sdkPlans[i]
		key, err := w.sdkTenant(ctx, plan)
		if err != nil {
			return err
		}
		pushed, consumed, err := w.sdkLoad(ctx, p, key, length, 200)
		// The bucket starts full, which is no merit of the SDK.
		used := float64(pushed+consumed-int64(plan.burst)) / (float64(plan.rate) * length.Seconds())
		figures[i] = figure{fmt.Sprintf("unused share of %d messages/s with a burst of %d", plan.rate, plan.burst), "%", 100 * (1 - used), 10, 10}
		return err
	})
	return sample{figures: figures}, err
}

func (w *world) sdkTenant(ctx context.Context, plan sdkPlan) (key string, err error) {
	slug := fresh("sdk-" + plan.name)
	made, err := bootstrap.Bootstrap(ctx, w.db, bootstrap.Request{Tenant: slug, Cluster: slug, Plan: "pro", Cell: "local", Keys: bootstrap.DefaultKeys()})
	if err != nil {
		return "", err
	}
	override := fmt.Sprintf(`{"max_msgs_per_sec":%d,"msgs_burst":%d}`, plan.rate, plan.burst)
	_, err = w.db.Exec(ctx, `SELECT queengate.set_limit_override($1, $2)`, made.ClusterID, override)
	full := slices.IndexFunc(made.Keys, func(k bootstrap.Key) bool { return k.Name == "full" })
	return string(made.Keys[full].Plaintext), err
}
