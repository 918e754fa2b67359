// Package seeded makes the property tests of a package that imports it draw the same cases on every run. RAPID_SEED=0 draws new
// ones.
package seeded

import (
	"flag"
	"os"
	"strings"

	_ "pgregory.net/rapid" // declares the flags
)

func init() { SetDefault("seed", "1") }

// SetDefault changes the default of one of rapid's options, from an init function. The environment and flags still override it.
func SetDefault(option, value string) {
	if os.Getenv("RAPID_"+strings.ToUpper(option)) != "" {
		return
	}
	if err := flag.Set("rapid."+option, value); err != nil {
		panic(err)
	}
}
