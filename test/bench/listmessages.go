package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

const (
	listedPage  = 50
	listedPages = 10
	listedWalks = 3
)

// listMessages measures the CPU time of GET /messages on a new system with one large queue.
func (w *world) listMessages(partitions, segments int) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, _ time.Duration) (s sample, err error) {
		system, err := w.startSystem(ctx, w.bin, upWithDefaults)
		if err != nil {
			return s, err
		}
		defer func() { err = errors.Join(err, system.stop()) }()
		if err := system.gateway.fillBy("large", partitions, partitions*segments, 1); err != nil {
			return s, err
		}
		if err := errors.Join(system.subscribe(ctx, "large", "readers", "all"), system.awaitUpkeep(ctx)); err != nil {
			return s, err
		}
		first, firstErr := system.timePages(listedWalks*listedPages, 1)
		later, laterErr := system.timePages(listedWalks, listedPages)
		s.figures = []figure{
			{"CPU time of the first page", "ms", ms(first), 100, 100},
			{fmt.Sprintf("CPU time per page of the first %d", listedPages), "ms", ms(later), 0, 100},
		}
		return s, errors.Join(firstErr, laterErr)
	}
}

// timePages walks several times through the first pages, and returns the CPU time of broker, gateway and PostgreSQL per page.
func (w *world) timePages(walks, pages int) (time.Duration, error) {
	c, err := w.gateway.dial()
	if err != nil {
		return 0, err
	}
	defer c.Close()
	at := w.open()
	for range walks {
		var page struct {
			Total      int
			NextCursor string
		}
		for range pages {
			status, body, err := c.do(w.gateway.get(fmt.Sprintf("/api/v1/messages?queue=large&limit=%d&cursor=%s", listedPage, page.NextCursor)))
			if err != nil {
				return 0, err
			}
			if status != 200 || json.Unmarshal(body, &page) != nil || page.Total != listedPage {
				return 0, fmt.Errorf("no full page: %d %.200s", status, body)
			}
		}
	}
	cost := at.close(int64(walks * pages))
	return cost.ours + cost.postgres, nil
}
