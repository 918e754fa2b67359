//go:build system

package monitor

import (
	"strings"
	"testing"
)

func TestNoisyStagingDoesNotSilenceProduction(t *testing.T) {
	s := newMailServer(t)
	s.must(s.cache.Load(t.Context()))
	m, second, production := s.gateway(), 0, "[]"
	s.serve = func(cluster, path string) string {
		if cluster == "staging" {
			return respond(path, "["+periodicWorker("a", second)+","+periodicWorker("b", second+150)+"]", `{"name":"a"},{"name":"b"}`, "")
		}
		return respond(path, production, `{"name":"q"}`, "")
	}
	run := func(seconds int) (emails []string) {
		for end := second + seconds; second < end; second += int(interval.Seconds()) {
			emails = append(emails, s.tick(m)["ann"]...)
		}
		return emails
	}
	if emails := run(3600); len(emails) != 3 {
		t.Errorf("want one email for each staging queue in an hour, and one for the first whole pause of b; got %q", emails)
	}
	production = "[" + groupAfter("q", 0, 30, 0) + "]"
	if emails := run(60); len(emails) != 1 || !strings.Contains(emails[0], "acme: Jobs in q are failing") {
		t.Errorf("want production's failure within a minute, got %q", emails)
	}

	s.serve = func(cluster, path string) string { // the worker of a misses its run at 3,900
		if cluster == "staging" {
			return respond(path, "["+groupAfter("a", second-3630, 0, 0)+"]", `{"name":"a"}`, "")
		}
		return respond(path, production, `{"name":"q"}`, "")
	}
	if early, emails := run(240), run(120); len(early) > 0 || len(emails) != 1 || !strings.Contains(emails[0], "stopped reading a") {
		t.Errorf("want one email within two minutes of a missed run, got %q and then %q", early, emails)
	}
}
