package control

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

const (
	defaultPageSize = "100"
	maxPageSize     = 1000
	maxSearchLength = 500 // characters; the cost of a search grows with it
)

var errBadCursor = badField("after", "invalid cursor: use the next value of the previous page")

// paged returns the query parameters of a list route with the given filters.
func paged(filters ...string) []string { return append(filters, "limit", "after") }

// listing describes a collection. Its strings are SQL and must never come from the request.
type listing struct {
	sql     string // its columns are named like the JSON fields of the item
	args    []any
	key     string // the columns that order the rows uniquely, separated by commas
	desc    bool
	search  string              // the expression in which parameter q is searched
	filters []string            // lower-case columns that must equal the parameter of the same name
	choices map[string][]string // likewise, for columns with a fixed set of values

	// searchAlso, if set, returns a second condition under which a row matches q.
	searchAlso func(c *call, l *listing, q string) string

	conditions []string
}

// arg adds an argument and returns its placeholder.
func (l *listing) arg(v any) string {
	l.args = append(l.args, v)
	return "$" + strconv.Itoa(len(l.args))
}

// where adds a condition in which every ? stands for v.
func (l *listing) where(condition string, v any) {
	l.conditions = append(l.conditions, "("+strings.ReplaceAll(condition, "?", l.arg(v))+")")
}

// filter applies the request's search and filter parameters.
func (l *listing) filter(c *call) error {
	if q := c.query.Get("q"); utf8.RuneCountInString(q) > maxSearchLength {
		return badField("q", "expected at most %d characters", maxSearchLength)
	} else if q != "" {
		match := l.contains(l.search, q)
		if l.searchAlso != nil {
			match += " OR " + l.searchAlso(c, l, q)
		}
		l.conditions = append(l.conditions, "("+match+")")
	}
	for name, choices := range l.choices {
		if err := c.checkChoice(name, choices...); err != nil {
			return err
		}
		l.filters = append(l.filters, name)
	}
	for _, name := range l.filters {
		if v := c.query.Get(name); v != "" {
			l.where(name+"::text = ?", strings.ToLower(v))
		}
	}
	return nil
}

// filterOwner applies the parameter tenant or cluster, which is a slug or an id. The id may be of a deleted one.
func (l *listing) filterOwner(c *call, kind string) {
	if ref := c.query.Get(kind); ref != "" {
		l.where(fmt.Sprintf("%s_id = coalesce((SELECT id FROM queengate.%[1]ss WHERE slug = ?), %s)", kind, l.arg(asID(ref))), strings.ToLower(ref))
	}
}

// seek skips the rows up to a cursor, which holds the key of the previous page's last row.
func (l *listing) seek(cursor string) error {
	var key []jsontext.Value
	raw, err := base64.RawURLEncoding.DecodeString(cursor)
	if err != nil || json.Unmarshal(raw, &key) != nil || len(key) != strings.Count(l.key, ",")+1 {
		return errBadCursor
	}
	args := make([]string, len(key))
	for i, v := range key {
		text := string(v)
		if v.Kind() != '0' && json.Unmarshal(v, &text) != nil { // a number or a string
			return errBadCursor
		}
		args[i] = l.arg(text)
	}
	op := ">"
	if l.desc {
		op = "<"
	}
	l.conditions = append(l.conditions, fmt.Sprintf("(%s) %s (%s)", l.key, op, strings.Join(args, ", ")))
	return nil
}

func (l *listing) statement(limit int) string {
	order := l.key
	if l.desc {
		order = strings.ReplaceAll(order, ",", " DESC,") + " DESC"
	}
	return fmt.Sprintf("SELECT to_json(r), json_build_array(%s) FROM (SELECT * FROM (%s) r WHERE %s ORDER BY %s LIMIT %d) r ORDER BY %[4]s",
		l.key, l.sql, cmp.Or(strings.Join(l.conditions, " AND "), "true"), order, limit)
}

// list returns the page of a collection that the request asks for.
func list[T any](c *call, l listing) (page wire.List[T], err error) {
	limit, err := strconv.Atoi(cmp.Or(c.query.Get("limit"), defaultPageSize))
	if err != nil || limit < 1 || limit > maxPageSize {
		return page, badField("limit", "expected a whole number from 1 to %d", maxPageSize)
	}
	return listUpTo[T](c, l, limit)
}

func listUpTo[T any](c *call, l listing, limit int) (page wire.List[T], err error) {
	if err := l.filter(c); err != nil {
		return page, err
	}
	cursor := c.query.Get("after")
	if cursor != "" {
		if err := l.seek(cursor); err != nil {
			return page, err
		}
	}
	rows, _ := c.db.Query(c.ctx, l.statement(limit+1), l.args...) // CollectRows reports the error
	found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct{ Item, Key []byte }])
	if cursor != "" && strings.HasPrefix(pg.State(err), "22") {
		return page, errBadCursor
	} else if err != nil {
		return page, err
	}
	if len(found) > limit {
		page.Next = base64.RawURLEncoding.EncodeToString(found[limit-1].Key)
	}
	page.Items = make([]T, min(len(found), limit))
	for i := range page.Items {
		if err := json.Unmarshal(found[i].Item, &page.Items[i]); err != nil {
			return page, err
		}
	}
	return page, nil
}
