package control

import (
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// Package demand gives each TenantID its own turn, so without it all previews would wait in one line.
func TestAPreviewedClusterNamesItsTenant(t *testing.T) {
	t.Parallel()
	member := planMember{TenantID: uuid.New()}
	if got := member.under(wire.Plan{Limits: wire.Limits{}}).TenantID; got != member.TenantID {
		t.Errorf("got tenant %s, want %s", got, member.TenantID)
	}
}
