//go:build !race

package quota

// fleetSizes are the numbers of gateways that simulations try.
var fleetSizes = []int{1, 3, 8}
