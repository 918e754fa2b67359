// Package limit is the arithmetic of plan limits: token buckets, leases, name counts, storage and monthly usage.
// It has no clock, lock or I/O, and none of its types is safe for concurrent use.
package limit
