package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

func (a *app) groupNames() lister {
	return namesOf(a.data, (*client.Client).Groups, func(g client.Group) string { return g.Name })
}

func (a *app) groupsCommand() *cobra.Command {
	return group("groups", "Inspect, pause, rewind and delete consumer groups",
		a.onQueue("list [QUEUE]", "List consumer groups with their lag", a.listGroups),
		a.onQueue("activity [QUEUE]", "Show each group's last poll and ack, and whether it has stopped", a.listGroupActivity),
		a.onQueue("blocked [QUEUE]", "List partitions whose next message keeps failing", a.listBlocked),
		command(a.data, "pause GROUP QUEUE", "Stop delivering a queue's messages to a group", a.pauseGroup, a.groupNames(), a.queueNames()),
		command(a.data, "resume GROUP QUEUE", "Deliver to a paused group again", a.resumeGroup, a.groupNames(), a.queueNames()),
		a.seekCommand(),
		command(a.data, "delete GROUP [QUEUE]", "Delete a group's cursors on one queue or on all", a.deleteGroup, a.groupNames(), a.queueNames()),
	)
}

// groupsOn returns the groups of a queue, or of all queues for "".
func groupsOn(ctx context.Context, c *client.Client, queue string) ([]client.Group, error) {
	groups, err := c.Groups(ctx)
	return slices.DeleteFunc(groups, func(g client.Group) bool { return queue != "" && g.Queue != queue }), err
}

// requireGroup catches a misspelt name, for which the server would create cursors or report success.
func requireGroup(ctx context.Context, c *client.Client, name, queue string) error {
	groups, err := groupsOn(ctx, c, queue)
	if err == nil && name != wire.QueueModeGroup && !slices.ContainsFunc(groups, func(g client.Group) bool { return g.Name == name }) {
		err = fmt.Errorf("group %q not found on %s", name, cmp.Or(queue, "any queue"))
	}
	return err
}

func (a *app) listGroups(ctx context.Context, c *client.Client, args []string) error {
	groups, err := groupsOn(ctx, c, optional(args, 0))
	if err != nil {
		return err
	}
	return printList(a, groups, "GROUP QUEUE STATE LEASES LAG OLDEST", func(g client.Group) row {
		return row{g.Name, g.Queue, g.State, g.Members, g.Lag, time.Duration(g.LagSeconds) * time.Second}
	})
}

func (a *app) seekCommand() *cobra.Command {
	var (
		partition string
		position  client.Position
	)
	to := parsed(&position.Time, func(text string) (time.Time, error) {
		switch text {
		case "start":
			return time.Unix(1, 0), nil
		case "end":
			return time.Time{}, nil
		}
		return parsePast(text)
	})
	cmd := command(a.data, "seek GROUP QUEUE", "Move a group's cursors to replay or skip messages",
		func(ctx context.Context, c *client.Client, args []string) error {
			name, queue := args[0], args[1]
			if err := requireGroup(ctx, c, name, queue); err != nil {
				return err
			}
			position.End = to.text == "end"
			action := fmt.Sprintf("move group %s on %s to %s and end its leases", name, queue, to)
			if preview, err := c.PreviewSeek(ctx, name, queue, partition, position); err == nil { // the seek reports any error that matters
				action += describeSeek(preview)
			}
			if err := a.confirm(action, name); err != nil {
				return err
			}
			if err := c.Seek(ctx, name, queue, partition, position); err != nil {
				return err
			}
			return a.printf(map[string]string{"group": name, "queue": queue, "to": to.text}, "Moved group %s on %s to %s.", name, queue, to)
		}, a.groupNames(), a.queueNames())
	cmd.Flags().Var(to, "to", "`position`: start, end, a time, or an age such as 2h")
	cmd.Flags().StringVarP(&partition, "partition", "p", "", "move only the partition with this `name`")
	must(cmd.MarkFlagRequired("to"))
	return cmd
}

func describeSeek(p wire.SeekPreview) string {
	switch {
	case p.Future:
		return "; that time is in the future, so the group skips what is stored and receives what is pushed from now on"
	case p.Partial && p.Backlog > 0:
		return ", which leaves a backlog of at least " + count(p.Backlog, "message")
	case p.Partial:
		return ""
	}
	return ", which leaves a backlog of " + count(p.Backlog, "message")
}

func (a *app) deleteGroup(ctx context.Context, c *client.Client, args []string) error {
	name, queue := args[0], optional(args, 1)
	if err := requireGroup(ctx, c, name, queue); err != nil {
		return err
	}
	if err := a.confirm(fmt.Sprintf("delete the cursors of group %s on %s", name, cmp.Or(queue, "all queues")), name); err != nil {
		return err
	}
	if _, err := c.DeleteGroup(ctx, name, queue); err != nil {
		return err
	}
	return a.printDeleted("group", name)
}
