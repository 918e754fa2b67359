//go:build system || long || compat

package stack

const ownServersAllowed = true
