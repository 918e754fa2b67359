package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// listPaths are the reads that must not get slower as data accumulates.
func (w *world) listPaths() []pathRow {
	return []pathRow{
		{
			name: "message-page", feature: "A page of messages", via: "HTTP",
			input: "A queue of %d messages", yardstick: "A queue of 200",
			small: sizeRange{2000, 5000}, large: sizeRange{100_000, 200_000}, run: w.messagePage,
		},
	}
}

func (w *world) messagePage(_ context.Context, messages int) (pathCosts, error) {
	pageOf := func(messages int) (time.Duration, error) {
		queue := fresh("page")
		if err := w.gateway.fill(queue, 2, messages); err != nil {
			return 0, err
		}
		page := fmt.Sprintf("/api/v1/messages?queue=%s&limit=%d", queue, listedPage)
		return w.serverCPUPerStep(func() error { return w.gateway.call("GET", page, "", nil) })
	}
	measured, err := pageOf(messages)
	yardstick, yardstickErr := pageOf(200)
	return cpuCosts(measured, yardstick, "page"), errors.Join(err, yardstickErr)
}
