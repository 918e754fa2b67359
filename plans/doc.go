// Package plans is the gateway's cache of the control database: plans, overrides, effective limits, keys, roles and
// lifecycle states. Cache keeps them in memory, and publishes them as an immutable Snapshot. Applications should not use this
// package; they manage plans with client/control.
//
// A Plan is a row of the plan catalogue, Overrides are one cluster's differences from it, and Limits are the result.
// Everywhere, nil means unlimited and zero means blocked.
//
// A Snapshot is a consistent view of the database at one instant. Changes arrive within milliseconds through NOTIFY, or
// within the poll interval if the notification is lost. An unchanged cluster or key keeps its pointer across snapshots.
// While the database is unavailable, the last snapshot stays valid for a bounded time, also across a restart if it was saved
// to a file (docs/design/gateway.md). Unknown values fail closed: an unknown status is suspended, an unknown mode enforces,
// and an unknown scope or role grants nothing.
//
// This package only reads. Writes go through the SQL functions in migrations/gateway/routines.
package plans
