package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

func (a *app) kvCommand() *cobra.Command {
	return group("kv", "Read and write the key-value store",
		a.kvListCommand(),
		command(a.data, "get NAMESPACE KEY", "Print the value of a key; --json adds its version and expiry", a.kvGet, a.kvNamespaces()),
		a.kvWriteCommand(wire.KVPut, " JSON", "Set a key; - reads the value from standard input"),
		a.kvWriteCommand(wire.KVIncr, "", "Add to a number and print the result"),
		a.kvWriteCommand(wire.KVDelete, "", "Delete a key"),
	)
}

func (a *app) kvNamespaces() lister {
	return namesOf(a.data, (*client.Client).KVNamespaces, func(n wire.KVNamespace) string { return n.Namespace })
}

func (a *app) kvListCommand() *cobra.Command {
	limit := 100
	cmd := command(a.data, "list [NAMESPACE] [PREFIX]", "List the namespaces, or the keys of one",
		func(ctx context.Context, c *client.Client, args []string) error {
			if len(args) == 0 {
				return a.listKVNamespaces(ctx, c)
			}
			var entries []client.KVEntry
			for entry, err := range c.KV(args[0]).List(ctx, optional(args, 1)) {
				if err != nil {
					return err
				}
				if len(entries) == limit {
					a.notef("More keys match; raise --limit to see them.")
					break
				}
				entries = append(entries, entry)
			}
			return printList(a, entries, "KEY VERSION UPDATED EXPIRES", func(e client.KVEntry) row {
				return row{e.Key, e.Version, e.UpdatedAt, e.ExpiresAt}
			})
		}, a.kvNamespaces())
	cmd.Flags().Var(parsed(&limit, parsePositive), "limit", "list at most this `number` of keys (default 100)")
	return cmd
}

func (a *app) listKVNamespaces(ctx context.Context, c *client.Client) error {
	all, err := c.KVNamespaces(ctx)
	if err != nil {
		return err
	}
	return printList(a, all, "NAMESPACE KEYS SIZE", func(n wire.KVNamespace) row { return row{n.Namespace, n.Keys, roundedSize(n.Bytes)} })
}

func (a *app) kvGet(ctx context.Context, c *client.Client, args []string) error {
	r, err := c.KV(args[0]).Get(ctx, args[1])
	switch {
	case err != nil:
		return err
	case !r.Found:
		return fmt.Errorf("key %q not found in %s", args[1], args[0])
	case r.Value == nil:
		return errors.New("reading values needs the scope read:payload, produce or consume")
	}
	var line bytes.Buffer
	if err := json.Compact(&line, r.Value); err != nil {
		return err
	}
	return a.printf(r.KVEntry, "%s", &line)
}

func (a *app) kvWriteCommand(kind wire.KVKind, moreArgs, summary string) *cobra.Command {
	op, forever := client.KVOp{Op: kind}, false
	cmd := command(a.data, string(kind)+" NAMESPACE KEY"+moreArgs, summary, func(ctx context.Context, c *client.Client, args []string) (err error) {
		if op.Key = args[1]; forever {
			op.TTL = client.Forever
		}
		switch kind {
		case wire.KVPut:
			op.Value, err = a.kvValue(args[2])
		case wire.KVIncr:
			op.Delta = cmp.Or(op.Delta, "1")
		case wire.KVDelete:
			err = a.confirm(fmt.Sprintf("delete key %s from %s", op.Key, args[0]), op.Key)
		}
		if err != nil {
			return err
		}
		return a.kvWrite(ctx, c.KV(args[0]), op)
	}, a.kvNamespaces())
	flags := cmd.Flags()
	if kind == wire.KVIncr {
		flags.Var(parsed(&op.Delta, parseJSONNumber), "by", "add this `number` (default 1)")
		flags.Var(parsed(&op.Min, parseJSONNumber), "min", "fail if the result would be below this `number`")
		flags.Var(parsed(&op.Max, parseJSONNumber), "max", "fail if the result would be above this `number`")
	} else {
		flags.Var(ifGiven(&op.Expect, parseKVVersion), "expect", "fail unless the key has this `version`; 0 means absent")
	}
	if kind != wire.KVDelete {
		flags.Var(parsed(&op.TTL, parseSeconds), "ttl", "expire the key after this `duration`")
		flags.BoolVar(&forever, "forever", false, "never expire the key")
		cmd.MarkFlagsOneRequired("ttl", "forever")
		cmd.MarkFlagsMutuallyExclusive("ttl", "forever")
	}
	return cmd
}

func (a *app) kvValue(arg string) (value json.RawMessage, err error) {
	if value = []byte(arg); arg == "-" {
		value, err = a.readDocument(arg)
	}
	if err == nil && !json.Valid(value) {
		err = errors.New(`the value is not JSON; write a string as '"text"'`)
	}
	return value, err
}

func (a *app) kvWrite(ctx context.Context, kv client.KV, op client.KVOp) error {
	r, err := kv.Do(ctx, op)
	switch {
	case err != nil:
		return err
	case r.Reason == wire.KVAbsent:
		return fmt.Errorf("key %q not found", op.Key)
	case r.Reason == wire.KVNotANumber:
		return fmt.Errorf("key %q does not hold a number", op.Key)
	case r.Reason == wire.KVOutOfBounds:
		return fmt.Errorf("key %q stays at %s: the result would be out of bounds", op.Key, r.Value)
	case !r.Applied:
		return fmt.Errorf("key %q was not changed: it has version %d", op.Key, r.Version)
	case op.Op == wire.KVDelete:
		return a.printDeleted("key", op.Key)
	case op.Op == wire.KVIncr:
		return a.printf(r.KVEntry, "%s", r.Value)
	}
	return a.printf(r.KVEntry, "Set %s, version %d.", op.Key, r.Version)
}

func parseJSONNumber(text string) (json.Number, error) {
	if !json.Valid([]byte(text)) || wire.ParseDecimal([]byte(text)) == nil {
		return "", errors.New("must be a number such as 5 or -0.25")
	}
	return json.Number(text), nil
}

func parseKVVersion(text string) (int64, error) {
	n, err := strconv.ParseUint(text, 10, 63)
	if err != nil {
		return 0, errors.New("must be a whole number, 0 or more")
	}
	return int64(n), nil
}
