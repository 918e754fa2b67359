package ephemeral

import (
	"slices"
	"testing"

	"github.com/google/uuid"
)

func TestAtTheLimitTheTenantWithTheMostPopsIsRefused(t *testing.T) {
	t.Parallel()
	s, busy := New(Deps{MaxWaiting: 3}, Config{}), uuid.New()
	var polls []*poll
	for _, tenant := range []uuid.UUID{busy, busy, busy, busy, uuid.New()} {
		polls = append(polls, &poll{refused: make(chan struct{})})
		s.addWaiting(tenant, polls[len(polls)-1])
	}
	var refused []bool
	for _, p := range polls {
		refused = append(refused, isClosed(p.refused))
	}
	if !slices.Equal(refused, []bool{true, false, false, true, false}) {
		t.Errorf("refused: %v; want the busy tenant's oldest and its fourth", refused)
	}
}
