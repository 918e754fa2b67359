// Package databaseid is what gateways and brokers exchange to keep all brokers of a cell on one database:
// docs/operations/replaced-databases.md.
package databaseid

import (
	"cmp"
	"fmt"
	"strings"
)

// Header carries the id of a broker's database in its response to a /livez request with a valid token.
const Header = "X-Queengate-Database"

// Disputed takes the place of the id in a token while a cell has none recorded and its brokers disagree. Every broker refuses it.
const Disputed = "disputed"

const refusalPrefix = "wrong database: "

// Refusal returns the error text of a broker with the database own for a token that names another. own may be unknown.
func Refusal(cell, own, named string) string {
	own = cmp.Or(own, "ID")
	problem := fmt.Sprintf("this broker uses database %s, but the cell has %s", own, named)
	if named == Disputed {
		problem = fmt.Sprintf("the brokers of the cell use different databases, and this one uses %s", own)
	}
	return fmt.Sprintf("%s%s; correct postgres.dsn, or accept this database with `queenctl cells update %s --database-id %s`",
		refusalPrefix, problem, cell, own)
}

// IsRefusal reports whether an error text contains a Refusal.
func IsRefusal(text string) bool { return strings.Contains(text, refusalPrefix) }
