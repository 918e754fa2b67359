// Package seeded makes the property tests of a package that imports it draw the same cases on every run. RAPID_SEED=0 draws new
// ones.
package seeded

import (
	"flag"
	"math/rand/v2"
	"os"
	"strconv"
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

// Rand returns a generator with the seed of the property tests. Each goroutine needs one with a stream number of its own.
func Rand(stream int) *rand.Rand {
	seed, err := strconv.ParseUint(flag.Lookup("rapid.seed").Value.String(), 10, 64)
	if err != nil || seed == 0 {
		seed = rand.Uint64()
	}
	return rand.New(rand.NewPCG(seed, uint64(stream)))
}
