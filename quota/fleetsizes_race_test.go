//go:build race

package quota

// The race detector slows simulations tenfold, and one size shows it all shared state.
var fleetSizes = []int{3}
