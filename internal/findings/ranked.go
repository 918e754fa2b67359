package findings

import (
	"maps"
	"slices"
	"time"
)

// Ranked is a finding in the operator's list of all clusters. The control database stores its JSON form.
type Ranked struct {
	ID       string    `json:"id"`
	Kind     string    `json:"kind"`
	Severity string    `json:"severity"`
	Text     string    `json:"text"`
	Page     string    `json:"page"`
	Queue    string    `json:"queue,omitzero"`
	Group    string    `json:"group,omitzero"`
	Limit    string    `json:"limit,omitzero"`
	LastSeen time.Time `json:"last_seen_at,omitzero"`

	// The list is ordered by ascending Rank, and then by descending Size.
	// Each kind has its own ranks, because sizes have different units.
	Rank int   `json:"rank"`
	Size int64 `json:"size"`
}

const (
	rankBlocking = iota
	rankCritical
	rankWarning
	rankInactive // refusals that have stopped, and states that an operator or owner has chosen
)

// kindOrder orders the kinds among equally severe findings: refused, stuck and lost work first, and nearly full limits last.
var kindOrder = func() []string {
	order := []string{Refusals, Stopped, FailingJobs, Schedule, Expired, DeadLetters, Lagging, Unread, Paused}
	for _, kind := range slices.Sorted(maps.Keys(Kinds)) {
		if kind != Limit && !slices.Contains(order, kind) {
			order = append(order, kind)
		}
	}
	return append(order, Limit)
}()

const (
	// rankedPerKind bounds a cluster's findings of one kind. One more counts the rest.
	rankedPerKind = 20
	// ongoingFor is how long after its last event a problem counts as ongoing.
	ongoingFor = 30 * time.Second
)

// Rank turns some findings of a cluster, each kind's worst first, into entries of the operator's list. The result is never nil.
func Rank(all []Finding, now time.Time) []Ranked {
	all = blockingFirst(all)
	total := map[string]int64{}
	for _, f := range all {
		total[f.Kind]++
	}
	ranked := []Ranked{}
	seen := map[string]int64{}
	for _, f := range all {
		seen[f.Kind]++
		switch {
		case seen[f.Kind] <= rankedPerKind:
			ranked = append(ranked, f.ranked(now))
		case seen[f.Kind] == rankedPerKind+1:
			kind := Kinds[f.Kind]
			text := Plural(total[f.Kind]-rankedPerKind, "more "+kind.rest)
			rest := Finding{ID: ID(f.Kind, "more", "", ""), Kind: f.Kind, Severity: Warning, Text: text, Page: kind.restPage}
			ranked = append(ranked, rest.ranked(now))
		}
	}
	return ranked
}

func (f *Finding) ranked(now time.Time) Ranked {
	r := Ranked{
		ID: f.ID, Kind: f.Kind, Severity: f.Severity, Text: f.Text, Page: f.Page,
		Queue: f.Queue, Group: f.Group, Limit: f.limit, LastSeen: f.LastSeen.UTC(), Size: f.Size,
	}
	stopped := !f.LastSeen.IsZero() && now.Sub(f.LastSeen) > ongoingFor
	switch {
	case stopped || Kinds[f.Kind].Account:
		r.Rank, r.Severity = rankInactive, Warning
	case f.blocks:
		r.Rank = rankBlocking
	case f.Severity == Critical:
		r.Rank = rankCritical
	default:
		r.Rank = rankWarning
	}
	r.Rank = r.Rank*len(kindOrder) + slices.Index(kindOrder, f.Kind)
	return r
}
