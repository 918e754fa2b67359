package deploy

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

// knownCodes holds the codes in a matcher against the catalogue.
func knownCodes(matcher string) error {
	for code := range strings.SplitSeq(strings.TrimLeft(matcher, "=!~"), "|") {
		if code != "" && !slices.Contains(wire.Codes(), wire.Code(code)) {
			return fmt.Errorf("the catalogue has no code %s", code)
		}
	}
	return nil
}

type alertFile struct {
	Groups []struct {
		Name  string
		Rules []struct {
			Alert, Expr, For    string
			Labels, Annotations map[string]string
		}
	}
}

func TestEveryAlertOnACounterCanFire(t *testing.T) {
	t.Parallel()
	doc := decode[alertFile](t, "prometheus/alerts.yml", read(t, "prometheus/alerts.yml"))[0]
	bare := regexp.MustCompile(`(?:^|[^(a-z_])([a-z_]+_total)(?:\{[^}]*\})?(?:[^\[{a-z_]|$)`)
	for _, g := range doc.Groups {
		for _, r := range g.Rules {
			if m := bare.FindStringSubmatch(r.Expr); m != nil {
				t.Errorf("%s compares the counter %s itself: want its rate or increase", r.Alert, m[1])
			}
		}
	}
}

type prometheusFile struct {
	Global        map[string]string
	RuleFiles     []string `yaml:"rule_files"`
	ScrapeConfigs []struct {
		JobName       string `yaml:"job_name"`
		MetricsPath   string `yaml:"metrics_path"`
		Authorization map[string]string
		StaticConfigs []struct{ Targets []string } `yaml:"static_configs"`
	} `yaml:"scrape_configs"`
}

// Jobs are named where they are scraped and meant where they are asked for.
func TestJobsOfExpressionsAreScraped(t *testing.T) {
	t.Parallel()
	doc := decode[prometheusFile](t, "prometheus/prometheus.yml", read(t, "prometheus/prometheus.yml"))[0]
	jobs := map[string]bool{}
	for _, s := range doc.ScrapeConfigs {
		jobs[s.JobName] = true
	}
	job := regexp.MustCompile(`job=\\?"([a-z-]+)\\?"`)
	found := 0
	for path, text := range files(t) {
		if ext := filepath.Ext(path); ext != ".yml" && ext != ".json" {
			continue
		}
		for _, m := range job.FindAllStringSubmatch(text, -1) {
			found++
			if !jobs[m[1]] {
				t.Errorf("%s asks for the job %s, which nobody scrapes", path, m[1])
			}
		}
	}
	if found < 5 {
		t.Errorf("only %d jobs were found", found)
	}
}

func TestProvisioningOfGrafanaIsRead(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"grafana/provisioning/datasources/prometheus.yaml", "grafana/provisioning/dashboards/queengate.yaml"} {
		if doc := decode[map[string]any](t, name, read(t, name)); len(doc) != 1 || doc[0]["apiVersion"] != 1 {
			t.Errorf("%s: got %v", name, doc)
		}
	}
}
