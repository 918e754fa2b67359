package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/queengate/queengate/broker"
	"github.com/queengate/queengate/broker/spool"
)

const quarantineUsage = `usage: queengate quarantine list [--json] [--spool-dir DIR]
       queengate quarantine replay (--all | --id ID ...) [--spool-dir DIR]`

// runQuarantine lists or replays the quarantined records of a spool. Its broker may be running.
func runQuarantine(_ context.Context, in *invocation) error {
	var action string
	if len(in.args) > 0 {
		action, in.args = in.args[0], in.args[1:]
	}
	switch action {
	case "list", "replay":
	case "-h", "--help", "help":
		fmt.Fprintln(in.stderr, quarantineUsage)
		return nil
	default:
		return usageError{errors.New(quarantineUsage)}
	}
	var dir, data string
	var all, asJSON bool
	ids := map[string]bool{}
	c, err := in.load(func(fs *flag.FlagSet) {
		fs.StringVar(&dir, "spool-dir", "", "spool `folder` (default: broker.spool_dir, or spool in the data folder)")
		fs.StringVar(&data, "data", "", "data `folder` of queengate up")
		if action == "list" {
			fs.BoolVar(&asJSON, "json", false, "print one JSON object per line")
			return
		}
		fs.BoolVar(&all, "all", false, "replay every readable record")
		fs.Func("id", "replay the record with this `id`; may be repeated", func(id string) error { ids[id] = true; return nil })
	})
	if err != nil {
		return err
	}
	c.Data = cmp.Or(data, c.Data)
	dir = cmp.Or(dir, c.Broker.SpoolDir, filepath.Join(c.DataDir(), "spool"))
	switch {
	case action == "list" && asJSON:
		out := json.NewEncoder(in.stdout)
		return eachQuarantined(dir, func(q quarantined) error { return out.Encode(q) })
	case action == "list":
		return listQuarantine(in.stdout, dir)
	case all == (len(ids) > 0):
		return usageError{errors.New("quarantine replay: want either --all or --id")}
	}
	return replayQuarantine(in.stdout, dir, all, ids)
}

// quarantined is one row of the list.
type quarantined struct {
	ID      string                 `json:"id"`
	Message *broker.SpooledMessage `json:"message"` // nil: unreadable
	Reason  string                 `json:"reason"`
}

func eachQuarantined(dir string, f func(quarantined) error) error {
	return spool.EachQuarantined(dir, func(e spool.Entry) error {
		message, _ := broker.ReadSpooledMessage(e.Record) // the reason says why it is unreadable
		return f(quarantined{e.ID, message, e.Reason})
	})
}

func listQuarantine(out io.Writer, dir string) error {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "ID\tACCEPTED\tTENANT\tQUEUE\tPARTITION\tTRANSACTION\tREASON")
	err := eachQuarantined(dir, func(q quarantined) error {
		columns := "unreadable\t-\t-\t-\t-"
		if m := q.Message; m != nil {
			columns = fmt.Sprintf("%s\t%s\t%q\t%q\t%.64q", m.Accepted.Format(time.RFC3339), m.Tenant, m.Queue, m.Partition, m.TransactionID)
		}
		_, err := fmt.Fprintf(table, "%s\t%s\t%q\n", q.ID, columns, q.Reason)
		return err
	})
	if err != nil {
		return err
	}
	return table.Flush()
}

func replayQuarantine(out io.Writer, dir string, all bool, wanted map[string]bool) error {
	var ids []string
	unreadable := 0
	err := eachQuarantined(dir, func(q quarantined) error {
		switch {
		case q.Message == nil:
			unreadable++
		case all || wanted[q.ID]:
			ids = append(ids, q.ID)
			delete(wanted, q.ID)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if len(wanted) > 0 {
		return fmt.Errorf("nothing replayed: no readable record in quarantine for --id %q", slices.Sorted(maps.Keys(wanted)))
	}
	if len(ids) > 0 {
		if err := spool.RequestReplay(dir, ids); err != nil {
			return err
		}
	}
	_, err = fmt.Fprintf(out, "scheduled for replay: %d; unreadable and left in quarantine: %d\n"+
		"A running broker begins within seconds, a stopped one at its next start.\n", len(ids), unreadable)
	return err
}
