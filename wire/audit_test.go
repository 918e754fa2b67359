package wire

import (
	"regexp"
	"testing"
)

func TestEveryDestructiveRouteIsAudited(t *testing.T) {
	t.Parallel()
	valid := regexp.MustCompile(`^[a-z][a-z_]{0,62}$`)
	for _, r := range Routes {
		action := r.AuditAction()
		if r.Class != ClassBlocked && (r.Method == "DELETE" || r.Destructive()) && action == "" {
			t.Errorf("%s is not audited", r.Name())
		}
		if action != "" && (r.Method == "GET" || r.Cost == CostMessages || r.Cost == CostSettle || !valid.MatchString(action)) {
			t.Errorf("%s is audited as %q", r.Name(), action)
		}
	}
}
