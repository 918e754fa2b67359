// Package meter records what clusters use, for billing and for the monthly quota. Package quota enforces the quota.
//
// Applications should not use this package; it is part of the gateway.
//
// A Journal counts requests, messages and bytes by minute and adds them to the control database. A Store holds each
// gateway's total for a month, which is a calendar month in the tenant's time zone. That total only grows, so saving it twice
// or late changes nothing. The Store also lists the running and the degraded gateways.
//
// Both are safe for concurrent use.
package meter
