package control

import (
	"bytes"
	"encoding/csv"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/queengate/queengate/wire"
)

const (
	csvType     = "text/csv"
	maxTextRows = 50_000
)

var errPagedCSV = badField("format", "CSV is not paged; leave out limit and after")

func (c *call) wantsCSV() bool {
	format := c.query.Get("format")
	return format == "csv" || format == "" && strings.HasPrefix(c.r.Header.Get("Accept"), csvType)
}

// usageCounters names the results of countersOf.
var usageCounters = [...]string{
	"requests", "refusals", "messages_stored", "messages_unconfirmed", "messages_delivered", "quota_messages", "bytes_in", "bytes_out",
}

func countersOf(r *wire.UsageRow) [len(usageCounters)]int64 {
	return [...]int64{r.Requests, r.Refusals, r.Stored, r.Unconfirmed, r.Delivered, r.QuotaMessages, r.BytesIn, r.BytesOut}
}

// wholeReport returns all rows of a report, or refuses if there are too many.
func wholeReport(c *call, l listing) ([]wire.UsageRow, error) {
	page, err := inTenantTime(listUpTo[wire.UsageRow](c, l, maxTextRows))
	if page.Next != "" {
		return nil, badField("from", "the report has more than %d rows; choose a shorter time or a longer period", maxTextRows)
	}
	return page.Items, err
}

func usageCSV(c *call, l listing) (any, error) {
	if c.query.Has("limit") || c.query.Has("after") {
		return nil, errPagedCSV
	}
	rows, err := wholeReport(c, l)
	if err != nil {
		return nil, err
	}
	header := []string{"start", "tenant", "cluster", "key", "key_name", "op"}
	lines := [][]string{append(append(header, usageCounters[:]...), "retained_bytes", "kv_bytes")}
	for _, r := range rows {
		line := []string{r.Start.Format(time.RFC3339), r.Tenant, r.Cluster, spreadsheetText(r.Key), spreadsheetText(r.KeyName), r.Op}
		for _, n := range countersOf(&r) {
			line = append(line, strconv.FormatInt(n, 10))
		}
		lines = append(lines, append(line, strconv.FormatInt(r.RetainedBytes, 10), strconv.FormatInt(r.KVBytes, 10)))
	}
	var out bytes.Buffer
	err = csv.NewWriter(&out).WriteAll(lines)
	return &response{Body: out.Bytes(), text: true}, err
}

// spreadsheetText puts an apostrophe before anything that a spreadsheet could run as a formula. In some locales a
// semicolon starts a new cell.
func spreadsheetText(s string) string {
	cells := strings.Split(s, ";")
	for i, cell := range cells {
		if strings.IndexAny(strings.TrimLeftFunc(cell, unicode.IsSpace), `=+-@"＝＋－＠`) == 0 {
			cells[i] = "'" + cell
		}
	}
	return strings.Join(cells, ";")
}
