package recovery

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/queengate/queengate/test/reliability/hist"
)

// alarm is a way in which the service claims that data was lost or restored. No fault loses a commit, so every such claim is false.
type alarm string

const (
	falseAlerts       alarm = "alerts"
	falseEmails       alarm = "emails"
	falseAuditEntries alarm = "audit entries"
)

var alarms = []alarm{falseAlerts, falseEmails, falseAuditEntries}

// alarmQueries list the claims in the control database. The gateways have no mail server, so every email stays in the queue.
var alarmQueries = map[alarm]string{
	falseEmails: `SELECT concat_ws(' ', email, data) FROM queengate.mail_queue WHERE data::text ~* '\m(lost|loss|restored?|rolled.back|postponed)\M'`,
	falseAuditEntries: `SELECT concat_ws(' ', action, target, meta) FROM queengate.operations
		WHERE action IN ('data_rolled_back', 'deletion_postponed') OR meta ->> 'lost_until' IS NOT NULL`,
}

// lossAlerts are the shipped alerts that make such a claim. Each fires when a counter of one process rises by more than a threshold.
var lossAlerts = []struct {
	name, counter string
	threshold     float64
}{
	{"QueengateCommitsLost", "queengate_cell_commit_losses_total", 0},
	{"QueengateControlDatabaseConflict", "queengate_broker_control_conflicts_total", 10},
	{"QueengateSpoolQuarantine", "queengate_spool_quarantined_total", 0},
}

// firedAlerts evaluates lossAlerts, with the life of a process as their window. It is safe for concurrent use.
type firedAlerts struct {
	mu    sync.Mutex
	names []string
}

var counterSample = regexp.MustCompile(`^(?:\{.*\})? (\S+)`)

func (f *firedAlerts) evaluate(metrics string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, a := range lossAlerts {
		for _, rest := range strings.Split(metrics, "\n"+a.counter)[1:] {
			sample := counterSample.FindStringSubmatch(rest)
			if sample == nil || slices.Contains(f.names, a.name) {
				continue
			}
			if value, err := strconv.ParseFloat(sample[1], 64); err == nil && value > a.threshold {
				f.names = append(f.names, a.name)
			}
		}
	}
}

// prepareAlarms creates the recipient of a false email: an owner whose account is scheduled for deletion.
func (r *run) prepareAlarms(ctx context.Context) error {
	t, err := r.lab.NewTenant(ctx, "leaving", &hist.Limits{})
	if err != nil {
		return err
	}
	return r.lab.Do(ctx, `SELECT queengate.add_owner($1, queengate.create_user($1, 'owner@rel.test')),
		queengate.schedule_deletion($1, NULL)`, t.ID)
}

// countAlarms counts and logs the claims, once a gateway has copied the cell's epochs to the audit log. The load must have stopped.
func (r *run) countAlarms(ctx context.Context) (map[alarm]int, error) {
	var err error
	if !until(ctx, func() bool {
		var unreported string
		unreported, err = r.lab.Current().Query(ctx, "SELECT count(report_id)::text FROM queen.epochs")
		return unreported == "0"
	}) {
		return nil, errors.Join(errors.New("no gateway reported the cell's epochs"), err)
	}
	for process, metrics := range r.metricSources() {
		text, err := metrics(ctx)
		if err != nil {
			return nil, fmt.Errorf("read the metrics of %s: %w", process, err)
		}
		r.alerts.evaluate(string(text))
	}
	claims := map[alarm][]string{falseAlerts: r.alerts.names}
	for a, query := range alarmQueries {
		text, err := r.lab.Control().Query(ctx, `SELECT array_to_string(ARRAY(`+query+`), E'\n')`)
		if err != nil {
			return nil, err
		}
		claims[a] = slices.Collect(strings.Lines(text))
	}
	counts := map[alarm]int{}
	for _, a := range alarms {
		counts[a] = len(claims[a])
		for _, claim := range claims[a] {
			r.log.Printf("false alarm in %s: %s", a, claim)
		}
	}
	return counts, nil
}
