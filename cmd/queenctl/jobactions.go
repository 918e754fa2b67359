package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

// jobActionCommand builds a command for one job, which its offset, --id or --timer-key names.
func (a *app) jobActionCommand(name, summary string, act func(ctx context.Context, c *client.Client, queue string, job wire.JobRef) error) *cobra.Command {
	var job wire.JobRef
	cmd := command(a.data, name+" QUEUE PARTITION [OFFSET]", summary, func(ctx context.Context, c *client.Client, args []string) error {
		if (len(args) > 2) == (job.TransactionID != "" || job.TimerKey != "") {
			return errors.New("name the job by either OFFSET or --id, or a delayed one by --timer-key")
		}
		if job.Partition = args[1]; len(args) > 2 {
			offset, err := strconv.ParseInt(args[2], 10, 64)
			if err != nil {
				return fmt.Errorf("OFFSET %q is not a whole number; pass a transaction id with --id", args[2])
			}
			job.Offset = &offset
		}
		return act(ctx, c, args[0], job)
	}, a.queueNames())
	cmd.Flags().StringVar(&job.TransactionID, "id", "", "the job's transaction `id`, instead of OFFSET")
	cmd.Flags().StringVar(&job.TimerKey, "timer-key", "", "the timer `key` of a delayed job, instead of OFFSET")
	cmd.MarkFlagsMutuallyExclusive("id", "timer-key")
	cmd.Flags().StringVarP(&job.Group, "group", "g", "", "`name` of the consumer group")
	return cmd
}

func (a *app) retryJobCommand() *cobra.Command {
	return a.jobActionCommand("retry", "End a job's delay or retry delay, or its wait as a crash suspect", func(ctx context.Context, c *client.Client, queue string, job wire.JobRef) error {
		retried, err := c.RetryJob(ctx, queue, job)
		if err != nil {
			return err
		}
		text := "The job has no retry delay; nothing was changed."
		if retried {
			text = "The job is due now."
		}
		return a.printf(map[string]bool{"retried": retried}, "%s", text)
	})
}

func (a *app) cancelJobCommand() *cobra.Command {
	return a.jobActionCommand("cancel", "Cancel a delayed job, or an unfinished job of an unordered queue", func(ctx context.Context, c *client.Client, queue string, job wire.JobRef) error {
		state, err := c.CancelJob(ctx, queue, job)
		if err != nil {
			return err
		}
		text := "Cancelled the " + state + " job."
		if state == "cancelled" {
			text = "The job was already cancelled."
		}
		return a.printf(map[string]string{"previousState": state}, "%s", text)
	})
}

func (a *app) retryAllJobsCommand() *cobra.Command {
	var jobs wire.RetryAllRequest
	cmd := command(a.data, "retry-all QUEUE", "End all retry delays of a group, and clear its crash suspects", func(ctx context.Context, c *client.Client, args []string) error {
		retried, err := c.RetryAllJobs(ctx, args[0], jobs)
		if err != nil && retried == 0 {
			return err
		}
		return errors.Join(err, a.printf(map[string]int64{"retried": retried}, "Ended the retry delay of %s.", count(retried, "job")))
	}, a.queueNames())
	cmd.Flags().StringVarP(&jobs.Group, "group", "g", "", "`name` of the consumer group")
	cmd.Flags().StringVarP(&jobs.Partition, "partition", "p", "", "only the partition with this `name`")
	return cmd
}
