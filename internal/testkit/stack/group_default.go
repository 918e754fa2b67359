//go:build !system && !long && !compat

package stack

// ownServersAllowed keeps the default group of tests quick: it may use only the shared server.
const ownServersAllowed = false
