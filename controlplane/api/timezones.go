package control

import "github.com/queengate/queengate/wire"

type timeZone struct {
	Name string `json:"name"`
}

// listTimeZones asks the database, since browsers still offer names that newer zone data has dropped.
func listTimeZones(c *call) (wire.List[timeZone], error) {
	return list[timeZone](c, listing{sql: "SELECT name FROM queengate.time_zones() AS name", key: "name", search: "name"})
}
