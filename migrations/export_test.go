package migrations

// For the tests of the package, which must stand outside of it: pgtest applies migrations too.
var (
	ApplyWithin = apply
	GivingWay   = givingWay
)

const Generation = generation
