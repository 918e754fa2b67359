// Package redispipe runs the quota scripts on a Redis server, Cluster or Sentinel setup. It keeps each cluster's calls in
// order, batches concurrent ones, never resends one, and fails fast during an outage.
package redispipe
