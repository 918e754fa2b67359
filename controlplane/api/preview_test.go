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

func TestAPreviewSaysThatItsListIsShortened(t *testing.T) {
	t.Parallel()
	p := wire.PlanPreview{Items: make([]wire.PlanImpact, maxImpacts+1), Remaining: make([]wire.PlanImpact, maxImpacts)}
	shortenImpacts(&p)
	if len(p.Items) != maxImpacts || len(p.Remaining) != maxImpacts || len(p.Warnings) != 1 {
		t.Errorf("got %d items, %d remaining and the warnings %q", len(p.Items), len(p.Remaining), p.Warnings)
	}
}
