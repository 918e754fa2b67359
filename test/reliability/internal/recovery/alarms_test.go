package recovery

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"
)

func TestLossAlertsFollowTheShippedRules(t *testing.T) {
	t.Parallel()
	rules, err := os.ReadFile("../../../../deploy/prometheus/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range lossAlerts {
		rule := fmt.Sprintf(`alert: %s\n( *#.*\n)* *expr: '(sum\()?increase\(%s\[\w+\]\)+ > %g'`, a.name, a.counter, a.threshold)
		if !regexp.MustCompile(rule).Match(rules) {
			t.Errorf("alerts.yml has no rule that matches %s", rule)
		}
		for _, labels := range []string{"", `{reason="old"}`} {
			var fired firedAlerts
			scrape := func(value float64) {
				fired.evaluate(fmt.Sprintf("# TYPE %s counter\n%[1]s%s %g\n%[1]s_other 99\n", a.counter, labels, value))
			}
			if scrape(a.threshold); fired.names != nil {
				t.Errorf("%s fires at its threshold", fired.names)
			}
			scrape(a.threshold + 1)
			scrape(a.threshold + 2)
			if scrape(0); !slices.Equal(fired.names, []string{a.name}) {
				t.Errorf("got %s after a restart, want %s once", fired.names, a.name)
			}
		}
	}
}
