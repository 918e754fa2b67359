package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

const fewDeadLetters = 200

// historyPaths are the operations that must not get slower as data accumulates.
func (w *world) historyPaths() []pathRow {
	deadLetters := func(name, feature string, run func(context.Context, int) (pathCosts, error), yardstick string) pathRow {
		return pathRow{
			name: name, feature: feature, via: "HTTP", input: "%d dead letters", yardstick: yardstick,
			small: sizeRange{2000, 5000}, large: sizeRange{100_000, 120_000}, run: run,
		}
	}
	usage := func(name, feature string, run func(context.Context, int) (pathCosts, error), yardstick string) pathRow {
		return pathRow{
			name: name, feature: feature, via: "Admin API", input: "A year of usage of %d keys", yardstick: yardstick,
			small: sizeRange{2, 5}, large: sizeRange{80, 120}, run: run,
		}
	}
	return []pathRow{
		{
			name: "message-page", feature: "A page of messages", via: "HTTP",
			input: "A queue of %d messages", yardstick: "A queue of 200",
			small: sizeRange{2000, 5000}, large: sizeRange{100_000, 200_000}, run: w.messagePage,
		},
		deadLetters("dlq-page", "A page of dead letters", w.besideDeadLetters("/api/v1/dlq?limit=50&queue=%s"), "200 dead letters"),
		deadLetters("dlq-queue", "A queue's summary", w.besideDeadLetters("/api/v1/resources/queues/%s"), "200 dead letters"),
		deadLetters("dlq-redrive", "A bulk replay", w.redriveDeadLetters, "Dead-lettering them"),
		deadLetters("dlq-purge", "Deleting dead letters", w.purgeDeadLetters, "Dead-lettering them"),
		usage("usage-month", "The last month's usage report", w.usageOfMonth, "A month of usage"),
		usage("usage-year", "A year's usage as CSV", w.usageOfYear, "A month's, per day"),
	}
}

func (w *world) messagePage(_ context.Context, messages int) (pathCosts, error) {
	pageOf := func(messages int) (time.Duration, error) {
		queue := fresh("page")
		if err := w.gateway.fill(queue, 2, messages); err != nil {
			return 0, err
		}
		return w.cpuOfGet(w.gateway, fmt.Sprintf("/api/v1/messages?queue=%s&limit=%d", queue, listedPage))
	}
	measured, err := pageOf(messages)
	yardstick, yardstickErr := pageOf(200)
	return cpuCosts(measured, yardstick, "page"), errors.Join(err, yardstickErr)
}

func (w *world) cpuOfGet(t *target, path string) (time.Duration, error) {
	return w.serverCPUPerStep(func() error { return t.call("GET", path, "", nil) })
}

// makeDeadLetters returns a new queue with dead letters, and the CPU time that consuming and rejecting each one took.
func (w *world) makeDeadLetters(count int) (queue string, cost time.Duration, err error) {
	if queue, err = w.gateway.newJobQueue(count, payloadBytes, 100); err != nil {
		return "", 0, err
	}
	cost, err = w.settledCPU(queue, count, "dlq")
	return queue, cost, err
}

// besideDeadLetters compares a request with the same one on a queue with few dead letters. format has a %s for the queue.
func (w *world) besideDeadLetters(format string) func(context.Context, int) (pathCosts, error) {
	return func(_ context.Context, count int) (pathCosts, error) {
		beside := func(count int) (time.Duration, error) {
			queue, _, err := w.makeDeadLetters(count)
			if err != nil {
				return 0, err
			}
			cost, err := w.cpuOfGet(w.gateway, fmt.Sprintf(format, queue))
			return cost, errors.Join(err, w.purge(queue, count))
		}
		yardstick, yardstickErr := beside(fewDeadLetters)
		measured, err := beside(count)
		return cpuCosts(measured, yardstick, "request"), errors.Join(err, yardstickErr)
	}
}

// purge deletes all dead letters of a queue, which must have that many.
func (w *world) purge(queue string, want int) error {
	total := 0
	for more := true; more; {
		var result struct {
			Deleted int
			More    bool
		}
		if err := w.gateway.call("DELETE", "/api/v1/dlq?queue="+queue, "", &result); err != nil {
			return err
		}
		total += result.Deleted
		more = result.More
	}
	if total != want {
		return fmt.Errorf("deleted %d dead letters instead of %d", total, want)
	}
	return nil
}

func (w *world) purgeDeadLetters(_ context.Context, count int) (pathCosts, error) {
	queue, yardstick, err := w.makeDeadLetters(count)
	if err != nil {
		return pathCosts{}, err
	}
	measured, err := w.serverCPU(count, func() error { return w.purge(queue, count) })
	return cpuCosts(measured, yardstick, "dead letter"), err
}

func (w *world) redriveDeadLetters(ctx context.Context, count int) (pathCosts, error) {
	queue, yardstick, err := w.makeDeadLetters(count)
	if err != nil {
		return pathCosts{}, err
	}
	c, err := client.New(client.Options{URLs: []string{w.up.Credentials.GatewayURL}, Key: w.up.Credentials.APIKey})
	if err != nil {
		return pathCosts{}, err
	}
	defer c.Close()
	measured, err := w.serverCPU(count, func() error {
		redrive, err := c.Redrive(ctx, client.RedriveRequest{DeadLetterFilter: client.DeadLetterFilter{Queue: queue}, Rate: 10_000})
		for err == nil && !redrive.Progress.Done {
			time.Sleep(100 * time.Millisecond)
			redrive, err = c.RedriveStatus(ctx, redrive.ID)
		}
		if err == nil && redrive.Progress.Moved != int64(count) {
			return fmt.Errorf("the bulk replay ended with %+v", redrive)
		}
		return err
	})
	return cpuCosts(measured, yardstick, "dead letter"), err
}

// usageHistory adds a cluster whose keys have made four kinds of request all day, and returns the path of its report by day and key.
// As in a real database, the rows of hours go back 100 days at most.
func (w *world) usageHistory(ctx context.Context, keys, days int) (report string, err error) {
	slug := fresh("usage")
	if _, err := w.addTenant(ctx, slug, 0, "{}"); err != nil {
		return "", err
	}
	_, err = w.db.Exec(ctx, `
		WITH keys AS (SELECT gen_random_uuid() AS id FROM generate_series(1, $2::int)),
		starts AS (
			SELECT DISTINCT period, date_trunc(period, localtimestamp - hours * interval '1 hour') AS start
			FROM generate_series(24, 24 * $3::int) hours, unnest('{hour,day,month}'::text[]) period
			WHERE period <> 'hour' OR hours < 24 * 100)
		INSERT INTO queengate.usage (cluster_id, period, start, key_id, op, requests, refusals, messages_stored, messages_unconfirmed,
			messages_delivered, quota_messages, bytes_in, bytes_out, retained_bytes)
		SELECT c.id, period, start, keys.id, op, 900, 1, 800, 0, 700, 800, 90000, 80000, 0
		FROM queengate.clusters c, starts, keys, unnest('{push,delivery,ack,read}'::text[]) op
		WHERE c.slug = $1 AND (period <> 'hour' OR op = 'push')`, slug, keys, days)
	if err != nil {
		return "", err
	}
	_, err = w.db.Exec(ctx, "ANALYZE queengate.usage")
	return wire.AdminPrefix + "/usage?format=csv&group=day&by=key&cluster=" + slug, err
}

func (w *world) asOperator() (*target, error) {
	return newTarget(w, w.up.Credentials.GatewayURL, nil, "Authorization: Bearer "+w.up.Credentials.OperatorKey+"\r\n")
}

func (w *world) usageOfMonth(ctx context.Context, keys int) (pathCosts, error) {
	after := func(days int) (time.Duration, error) {
		report, err := w.usageHistory(ctx, keys, days)
		operator, operatorErr := w.asOperator()
		if err := errors.Join(err, operatorErr); err != nil {
			return 0, err
		}
		return w.cpuOfGet(operator, report)
	}
	yardstick, yardstickErr := after(31)
	measured, err := after(365)
	return cpuCosts(measured, yardstick, "report"), errors.Join(err, yardstickErr)
}

func (w *world) usageOfYear(ctx context.Context, keys int) (pathCosts, error) {
	report, err := w.usageHistory(ctx, keys, 365)
	operator, operatorErr := w.asOperator()
	if err := errors.Join(err, operatorErr); err != nil {
		return pathCosts{}, err
	}
	perDay := func(days int) (time.Duration, error) {
		from := time.Now().AddDate(0, 0, -days).Format(time.DateOnly)
		cost, err := w.cpuOfGet(operator, report+"&from="+from)
		return cost / time.Duration(days), err
	}
	yardstick, yardstickErr := perDay(31)
	measured, err := perDay(365)
	return cpuCosts(measured, yardstick, "day"), errors.Join(err, yardstickErr)
}
