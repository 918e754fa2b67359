//go:build !long

package store

import "github.com/queengate/queengate/internal/testkit/seeded"

// A case of a model test runs hundreds of statements. The long group draws the full number of cases.
func init() { seeded.SetDefault("checks", "15") }
