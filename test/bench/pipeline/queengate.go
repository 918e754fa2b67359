package main

import (
	"context"
	"log"
	"strconv"

	"github.com/queengate/queengate/client"
)

type queengate struct {
	*app
	c *client.Client
}

func openQueengate(a *app) system {
	c, err := client.New(client.Options{URLs: []string{a.Address}, Key: a.Key})
	check(err)
	return queengate{a, c}
}

// items hands events of one partition to a stage.
func (q queengate) items(stage int, events []event) []client.Item {
	queue, partition := q.queue(stage), strconv.Itoa(events[0].Partition)
	items := make([]client.Item, len(events))
	for i := range events {
		e := &events[i]
		e.Stage = stage
		items[i] = client.Item{Queue: queue, Partition: partition, TransactionID: e.id(), Payload: e}
	}
	return items
}

func (q queengate) push(ctx context.Context, events []event) error {
	_, err := q.c.Push(ctx, q.items(0, events)...)
	return err
}

func (q queengate) runStage(ctx context.Context, stage int) {
	handle := func(ctx context.Context, messages []client.Message) error { return q.handle(ctx, stage, messages) }
	if q.Mode == "forward" && stage < stages-1 {
		handle = func(ctx context.Context, messages []client.Message) error { return q.forward(ctx, stage, messages) }
	}
	check(q.c.ConsumeBatch(ctx, q.queue(stage), handle, client.ConsumeOptions{Workers: q.Concurrency}))
}

// forward hands on each payload without decoding it. The last stage's checks cover all stages before it.
func (q queengate) forward(ctx context.Context, stage int, messages []client.Message) error {
	next := q.queue(stage + 1)
	items := make([]client.Item, len(messages))
	for i := range messages {
		m := &messages[i]
		items[i] = client.Item{Queue: next, Partition: m.Partition, TransactionID: m.TransactionID, Payload: m.Data}
	}
	if _, err := q.c.Transaction().Push(items...).AckAndCommit(ctx, messages...); err != nil {
		return client.AsReleased(err)
	}
	return nil
}

func (q queengate) handle(ctx context.Context, stage int, messages []client.Message) error {
	events := make([]event, len(messages))
	for i := range messages {
		m, e := &messages[i], &events[i]
		check(m.Decode(e))
		// Offsets have no gaps, so an event that was lost or stored twice would shift all later ones.
		if m.Offset != e.Seq {
			log.Fatalf("stage %d: event %s has the offset %d", stage, e.id(), m.Offset)
		}
	}
	writtenFor := stage
	if q.Mode == "forward" {
		writtenFor = 0
	}
	check(q.ledgers[stage].receive(writtenFor, events))
	if stage == stages-1 {
		q.finished.Add(int64(len(events)))
	} else {
		_, err := q.c.Transaction().Push(q.items(stage+1, events)...).AckAndCommit(ctx, messages...)
		if err != nil {
			return client.AsReleased(err)
		}
	}
	q.ledgers[stage].commit(&events[len(events)-1])
	return nil
}
