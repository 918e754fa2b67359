package kafka

import "github.com/queengate/queengate/proxy/internal/restrict"

// A scripted session is unrestricted. TestRestrictedKeys in test/e2e covers restricted ones.

func (s *scripted) BeginRequest(bool) *Checks     { return nil }
func (s *scripted) AllowsNeed(restrict.Need) bool { return true }
