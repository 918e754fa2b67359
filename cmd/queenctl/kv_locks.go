package main

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
)

func (a *app) locksCommand() *cobra.Command {
	var held client.Permit
	options := client.LockOptions{TTL: time.Minute}
	show := command(a.data, "show NAME", "List the holders of a lock", func(ctx context.Context, c *client.Client, args []string) error {
		holders, err := c.LockHolders(ctx, args[0])
		if err != nil {
			return err
		}
		return printList(a, holders, "SLOT OWNER TOKEN EXPIRES", func(p client.Permit) row { return row{p.Slot, p.Owner, p.Token, p.ExpiresAt} })
	})
	acquire := command(a.data, "acquire NAME", "Take a lock, or fail if it is held", func(ctx context.Context, c *client.Client, args []string) error {
		return a.printPermit(c.AcquireLock(ctx, args[0], options))
	})
	renew := command(a.data, "renew NAME", "Extend a lock and print its new token", func(ctx context.Context, c *client.Client, args []string) error {
		held.Name = args[0]
		return a.printPermit(c.RenewLock(ctx, held, options.TTL))
	})
	release := command(a.data, "release NAME", "Release a lock", func(ctx context.Context, c *client.Client, args []string) error {
		held.Name = args[0]
		if err := c.ReleaseLock(ctx, held); err != nil {
			return err
		}
		return a.printf(held, "Released %s.", held.Name)
	})
	acquire.Flags().StringVar(&options.Owner, "owner", "", "`name` of the holder (default random)")
	acquire.Flags().Var(parsed(&options.Permits, parsePositive), "permits", "`number` of simultaneous holders (default 1)")
	for _, cmd := range []*cobra.Command{acquire, renew} {
		cmd.Flags().Var(parsed(&options.TTL, parseSeconds), "ttl", "hold the lock for this `duration` (default 1m)")
	}
	for _, cmd := range []*cobra.Command{renew, release} {
		cmd.Flags().Var(parsed(&held.Token, parseKVVersion), "token", "the holder's current fencing `token`")
		cmd.Flags().Var(parsed(&held.Slot, parseInt), "slot", "`number` of the holder's slot")
		must(cmd.MarkFlagRequired("token"))
	}
	return group("locks", "Take, inspect and release locks", show, acquire, renew, release)
}

func (a *app) printPermit(p client.Permit, err error) error {
	if err != nil {
		return err
	}
	return a.printf(p, "Holding slot %d of %s with token %d.", p.Slot, p.Name, p.Token)
}
