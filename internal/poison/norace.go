//go:build !race

package poison

// Enabled reports whether this build overwrites released memory.
const Enabled = false
