package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/wire"
)

func (a *app) auditCommand() *cobra.Command {
	var since, until time.Time
	var cursorFile string
	filter, limit := control.Filter{}, 50
	cmd := command(a.adminOrTenant, "audit", "Show the audit log, newest first", func(ctx context.Context, c *control.Client, _ []string) error {
		for parameter, t := range map[string]time.Time{"from": since, "to": until} {
			if !t.IsZero() {
				filter[parameter] = t.UTC().Format(time.RFC3339Nano)
			}
		}
		if cursorFile != "" {
			return a.collectAudit(ctx, c, filter, cursorFile)
		}
		entries, err := newest(ctx, a, c.Audit, filter, limit)
		if err != nil {
			return err
		}
		return printList(a, entries, "TIME ACTOR ACTION TENANT CLUSTER TARGET DETAILS", func(e wire.AuditEntry) row {
			return row{e.At, cmp.Or(e.ActorName, e.ActorID, e.Actor), e.Action, e.Tenant, e.Cluster, e.Target, auditDetails(e)}
		})
	})
	filterFlags(cmd, filter, "q", "tenant", "cluster", "actor", "action")
	cmd.Flags().Var(parsed(&since, parsePast), "since", "only entries after this `time` or age")
	cmd.Flags().Var(parsed(&until, parsePast), "until", "only entries before this `time` or age")
	cmd.Flags().Var(parsed(&limit, parsePositive), "limit", "largest `number` of entries (default 50)")
	cmd.Flags().StringVar(&cursorFile, "cursor-file", "", "print all entries since the last run as JSON lines, oldest first, and keep the position in this `file`")
	cmd.MarkFlagsMutuallyExclusive("cursor-file", "limit")
	return cmd
}

// auditDetails returns the target's name, and the change of URL, reason, client addresses and count if the entry has them.
func auditDetails(e wire.AuditEntry) string {
	var details []string
	if e.TargetName != "" {
		details = append(details, e.TargetName)
	}
	for _, field := range []string{"url_changed", "previous_host", "reason", "client", "clients", "count"} {
		if value := e.Meta[field]; value != nil {
			details = append(details, field+"="+cell(value))
		}
	}
	return strings.Join(details, " ")
}

// collectAudit saves the cursor after it has printed each page, so an interruption can repeat entries but not skip any.
func (a *app) collectAudit(ctx context.Context, c *control.Client, filter control.Filter, cursorFile string) error {
	saved, err := os.ReadFile(cursorFile)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	maps.Copy(filter, largePages())
	lines := json.NewEncoder(a.stdout)
	page := wire.AuditFeed{Cursor: strings.TrimSpace(string(saved)), More: true}
	for page.More {
		if page, err = c.AuditFeed(ctx, page.Cursor, filter); err != nil {
			return err
		}
		for _, entry := range page.Items {
			if err := lines.Encode(entry); err != nil {
				return err
			}
		}
		if err := replacePrivate(cursorFile, []byte(page.Cursor+"\n")); err != nil {
			return fmt.Errorf("save the cursor: %w", err)
		}
	}
	return nil
}
