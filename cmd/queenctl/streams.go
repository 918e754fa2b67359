package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

func (a *app) streamsCommand() *cobra.Command {
	names := namesOf(a.data, (*client.Client).Streams, func(q wire.StreamQuery) string { return q.Name })
	return group("streams", "Inspect and delete stream queries",
		command(a.data, "list", "List stream queries with the size of their state", a.listStreams),
		command(a.data, "state QUERY [PARTITION]", "Print a query's state in one partition or in all", a.printStreamState, names),
		command(a.data, "delete QUERY", "Delete a query and its state", a.deleteStream, names),
	)
}

func (a *app) listStreams(ctx context.Context, c *client.Client, _ []string) error {
	queries, err := c.Streams(ctx)
	if err != nil {
		return err
	}
	return printList(a, queries, "QUERY SOURCE SINK KEYS BYTES", func(q wire.StreamQuery) row {
		return row{q.Name, q.SourceQueue, q.SinkQueue, q.StateKeys, q.StateBytes}
	})
}

type stateEntry struct {
	wire.StreamPartition
	wire.StateRow
}

func (a *app) printStreamState(ctx context.Context, c *client.Client, args []string) error {
	stream, err := c.Stream(ctx, args[0])
	if err != nil {
		return err
	}
	entries := []stateEntry{}
	for filter := (wire.StatePartitionsRequest{}); ; {
		page, err := stream.Partitions(ctx, filter)
		if err != nil {
			return err
		}
		for _, p := range page.Partitions {
			if len(args) > 1 && p.Partition != args[1] {
				continue
			}
			if entries, err = appendState(ctx, entries, stream, p); err != nil {
				return err
			}
		}
		if page.Next == nil {
			break
		}
		filter.After = *page.Next
	}
	return printList(a, entries, "PARTITION KEY VALUE UPDATED", func(e stateEntry) row {
		return row{e.Partition, e.Key, string(e.Value), e.UpdatedAt}
	})
}

func appendState(ctx context.Context, entries []stateEntry, stream *client.Stream, p wire.StreamPartition) ([]stateEntry, error) {
	for filter := (wire.StateRequest{Limit: 1000}); ; {
		page, err := stream.State(ctx, p.PartitionID.String(), filter)
		if e, ok := errors.AsType[*client.Error](err); ok && e.Code == wire.StateTooLarge && filter.Limit > 1 {
			filter.Limit /= 10
			continue
		}
		for _, r := range page.Rows {
			entries = append(entries, stateEntry{p, r})
		}
		if filter.After = page.Next; err != nil || page.Next == nil {
			return entries, err
		}
	}
}

func (a *app) deleteStream(ctx context.Context, c *client.Client, args []string) error {
	name := args[0]
	if _, err := c.Stream(ctx, name); err != nil {
		return err
	}
	if err := a.confirm("delete stream query "+name+" and its state", name); err != nil {
		return err
	}
	if _, err := c.DeleteStream(ctx, name); err != nil {
		return err
	}
	return a.printDeleted("query", name)
}
