package main

import (
	"context"
	"errors"
	"flag"
	"fmt"

	"github.com/queengate/queengate/broker/cell"
)

// runEncryptValues brings the stored KV values, error texts and trace data of encrypting clusters under the active key.
func runEncryptValues(ctx context.Context, in *invocation) (ended error) {
	var undo bool
	c, err := in.load(func(fs *flag.FlagSet) {
		fs.BoolVar(&undo, "undo", false, "store the values as plaintext, to roll back to 0.11.0; all brokers must be stopped")
	})
	if err != nil {
		return err
	}
	dir, closeFolder, err := openFolderOfUp(ctx, c)
	if err != nil {
		return err
	}
	defer func() { ended = errors.Join(ended, closeFolder()) }()
	queues, keys, err := openQueuesWithKeys(ctx, c, dir, "queengate-encrypt")
	if err != nil {
		return err
	}
	defer queues.Close()
	if err := checkEncryptionKeys(ctx, queues.Pool, keys); err != nil {
		return err
	}
	rewrite, done := cell.EncryptValues, "all values of encrypting clusters have the active key"
	if undo {
		connected, err := connectedServers(ctx, queues.Pool, "queengate-broker", "queengate-engine")
		if err != nil {
			return err
		}
		if connected != "" {
			return fmt.Errorf("running brokers would encrypt new values: %s; stop them first", connected)
		}
		rewrite, done = cell.DecryptValues, "all values are plaintext"
	}
	all, err := rewrite(ctx, queues.Pool, keys)
	if err != nil {
		return err
	}
	var left int64
	for _, counts := range all {
		fmt.Fprintf(in.stdout, "cluster %s: rewrote %d of %d values\n", counts.Tenant, counts.Changed, counts.Selected)
		left += counts.Selected - counts.Changed
	}
	if left > 0 {
		return fmt.Errorf("%d values were in use or cannot be decrypted; run the command again, with all the keys that you have", left)
	}
	fmt.Fprintln(in.stdout, done)
	return nil
}
