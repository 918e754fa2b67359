package control

import (
	"encoding/base64"
	"fmt"
	"time"

	"github.com/queengate/queengate/wire"
)

type storedAuditEntry struct {
	wire.AuditEntry
	StoredAt string `json:"stored_at"`
}

// cursor has the form that listing.seek reads.
func (e storedAuditEntry) cursor() string {
	return base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, "[%q,%q]", e.StoredAt, e.ID))
}

// readAuditFeed returns entries in the order of their storage. It stops before any that is still uncommitted, so no entry can
// later appear behind a cursor.
func readAuditFeed(c *call) (feed wire.AuditFeed, err error) {
	l, err := auditListing(c)
	if err != nil {
		return feed, err
	}
	// This is a statement of its own, because the listing needs a snapshot from after it.
	horizon, err := value[time.Time](c, "", "SELECT queengate.audit_horizon()")
	if err != nil {
		return feed, err
	}
	l.where("stored_at < ?", horizon)
	l.key, l.desc = "stored_at, id", false
	page, err := list[storedAuditEntry](c, l)
	feed = wire.AuditFeed{Cursor: c.query.Get("after"), More: page.Next != ""}
	for _, entry := range page.Items {
		feed.Items, feed.Cursor = append(feed.Items, entry.AuditEntry), entry.cursor()
	}
	withholdJobErrors(c, feed.Items)
	return feed, err
}
