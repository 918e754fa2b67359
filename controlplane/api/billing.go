package control

import (
	"bytes"
	"encoding/csv"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/queengate/queengate/controlplane/billing"
	"github.com/queengate/queengate/wire"
)

func billingRoutes() []route {
	statements := handler{emptyBody, reflect.TypeFor[wire.List[wire.Statement]](), listStatements}
	return append(planSwitchRoutes(), []route{
		{
			method: "GET", admin: "/statements", scope: scopeUsage, summary: "List statements, newest month first", text: csvType,
			query: paged("tenant", "month", "format"), handler: statements,
		},
		{
			method: "GET", console: "/statements", role: roleBilling, keyScope: "billing",
			whileSuspended: true, withoutCluster: true, summary: "List the tenant's statements, newest month first", text: csvType,
			query: paged("month", "format"), handler: statements,
		},
		{
			method: "GET", admin: "/statements/{statement}", scope: scopeUsage, console: "/statements/{statement}", role: roleBilling, keyScope: "billing",
			whileSuspended: true, withoutCluster: true,
			summary: "Get a statement with its line items", text: csvType, query: []string{"format"},
			handler: handler{emptyBody, reflect.TypeFor[wire.Statement](), getStatement},
		},
		{
			method: "GET", admin: "/tenants/{tenant}/cost", scope: scopeUsage, console: "/cost", role: roleBilling, keyScope: "billing",
			whileSuspended: true, withoutCluster: true,
			summary: "Get the month's cost so far and its forecast", handler: noBody(getCost),
		},
		{
			method: "GET", admin: "/clusters/{cluster}/plan-history", scope: scopeUsage, console: "/plan-history", role: roleBilling, keyScope: "billing",
			whileSuspended: true, summary: "List the cluster's plans and prices, newest first", query: paged(), handler: noBody(listPlanHistory),
		},
	}...)
}

func getCost(c *call) (wire.TenantCost, error) {
	c.flushUsage()
	return billing.Cost(c.ctx, c.db, c.tenant)
}

func listPlanHistory(c *call) (wire.List[wire.PlanPeriod], error) {
	if err := c.exec("", "SELECT queengate.reprice_cluster($1)", c.cluster); err != nil {
		return wire.List[wire.PlanPeriod]{}, err
	}
	return list[wire.PlanPeriod](c, listing{
		sql: `SELECT id, plan, price, since AS "from", until AS "to" FROM queengate.plan_history WHERE cluster_id = $1`, args: []any{c.cluster},
		key: "id", desc: true,
	})
}

const statementColumns = `id, tenant, tenant_id, external_id, month, time_zone, since AS "from", until AS "to", currency, total::text, issued_at`

// filterStatements selects the statements that the request may see and asks for, and reports whether it wants CSV.
func filterStatements(c *call) (l listing, asCSV bool, err error) {
	l.conditions = []string{"true"}
	if c.console {
		l.where("tenant_id = ?", c.tenant)
	} else if err := filterUsageOwner(c, &l); err != nil {
		return l, false, err
	}
	if month := c.query.Get("month"); c.query.Has("month") {
		if _, err := time.Parse("2006-01", month); err != nil {
			return l, false, badField("month", "expected a month such as 2030-01")
		}
		l.where("month = ?", month)
	}
	if id := c.r.PathValue("statement"); id != "" {
		l.where("id = ?", asID(id))
	}
	l.sql, l.conditions = " FROM queengate.statements c WHERE "+strings.Join(l.conditions, " AND "), nil
	return l, c.wantsCSV(), c.checkChoice("format", "json", "csv")
}

func listStatements(c *call) (any, error) {
	l, asCSV, err := filterStatements(c)
	if err != nil {
		return nil, err
	} else if asCSV {
		return statementsCSV(c, l)
	}
	l.sql, l.key, l.desc = "SELECT "+statementColumns+l.sql, "month, tenant, id", true
	return list[wire.Statement](c, l)
}

func getStatement(c *call) (any, error) {
	l, asCSV, err := filterStatements(c)
	if err != nil {
		return nil, err
	}
	statement, err := one[wire.Statement](c, "statement", "SELECT lines, "+statementColumns+l.sql, l.args...)
	if err == nil && asCSV {
		return statementsCSV(c, l)
	}
	return statement, err
}

// statementsCSV has one row per line item.
func statementsCSV(c *call, l listing) (any, error) {
	if c.query.Has("limit") || c.query.Has("after") {
		return nil, errPagedCSV
	}
	l.sql, l.key = "SELECT "+statementColumns+", line, n FROM (SELECT *"+l.sql+") s, jsonb_array_elements(lines) WITH ORDINALITY AS l (line, n)", "month, tenant, id, n"
	page, err := listUpTo[struct {
		wire.Statement
		Line wire.StatementLine `json:"line"`
	}](c, l, maxTextRows)
	if err != nil {
		return nil, err
	} else if page.Next != "" {
		return nil, badField("format", "these statements have more than %d lines; choose one month or tenant, or use JSON", maxTextRows)
	}
	rows := [][]string{strings.Fields("statement_id month tenant tenant_id external_id cluster cluster_id plan kind adjusts from to quantity included unit_price per amount currency")}
	for _, s := range page.Items {
		line := s.Line
		rows = append(rows, []string{
			s.ID.String(), s.Month, s.Tenant, s.TenantID.String(), spreadsheetText(s.ExternalID), line.Cluster, line.ClusterID.String(), line.Plan,
			line.Kind, line.Adjusts, line.From.Format(time.RFC3339), line.To.Format(time.RFC3339), strconv.FormatInt(line.Quantity, 10),
			strconv.FormatInt(line.Included, 10), line.UnitPrice, strconv.FormatInt(line.Per, 10), line.Amount, s.Currency,
		})
	}
	var out bytes.Buffer
	err = csv.NewWriter(&out).WriteAll(rows)
	return &response{Body: out.Bytes(), text: true}, err
}
