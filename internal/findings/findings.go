// Package findings has the rules for what needs attention in a cluster, and a row for each kind of finding. A gateway's monitor runs
// all rules, and a standalone broker those about queues and cells.
package findings

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/queengate/queengate/wire"
)

// Severities of a finding.
const (
	Critical = "critical"
	Warning  = "warning"
)

// Finding is one problem of a cluster. Its sentences have no final period, and never contain payloads or error texts.
// The control database stores its JSON form.
type Finding struct {
	ID       string `json:"id"` // the same for as long as the problem lasts; see ID
	Kind     string `json:"kind"`
	Severity string `json:"severity"`
	Text     string `json:"text"`
	Ended    string `json:"ended"` // the sentence for its end
	Page     string `json:"page"`  // see Page
	Queue    string `json:"queue,omitzero"`
	Group    string `json:"group,omitzero"`
	Status   string `json:"status,omitzero"` // for the kind Status
	Schedule string `json:"schedule,omitzero"`

	// Expired replaces Ended if the finding ends after Expires.
	Expired string    `json:"expired,omitzero"`
	Expires time.Time `json:"expires,omitzero"`

	// Size is the figure whose growth is reported, such as the count of dead letters. It is zero if there is none.
	Size int64 `json:"-"`
	// Error is a job's or schedule's last error. It may quote a payload, so only the dashboard shows it.
	Error string `json:"-"`
	// LastSeen is set if the problem consists of single events, and is the time of the latest.
	LastSeen time.Time `json:"-"`
	// Fading marks a figure just below its threshold. It keeps a reported finding open, and is otherwise ignored.
	Fading bool `json:"-"`
	// Quota is the amount of the limit that refuses pushes. A change of it lets them resume as soon as they fit.
	Quota int64 `json:"-"`

	limit  string // the name of the limit that it is about
	blocks bool   // the cluster refuses all pushes
}

// ID identifies a finding within its cluster by its kind and the names that it is about.
func ID(kind string, names ...string) string {
	return fmt.Sprintf("%.12x", sha256.Sum256([]byte(kind+"\x00"+strings.Join(names, "\x00"))))
}

// Page returns the address of a dashboard page, relative to the dashboard and without the cluster. params alternates
// between names and values.
func Page(path string, params ...string) string {
	query := url.Values{}
	for pair := range slices.Chunk(params, 2) {
		query.Set(pair[0], pair[1])
	}
	return strings.TrimSuffix(path+"?"+query.Encode(), "?")
}

// Link returns the absolute path of a page in a cluster, which may be "".
func Link(page, cluster string) string {
	switch {
	case cluster == "":
	case strings.Contains(page, "?"):
		page += "&cluster=" + cluster
	default:
		page += "?cluster=" + cluster
	}
	return "/dashboard/" + page
}

// Attention is the card "Needs attention".
type Attention struct {
	Items    []AttentionItem `json:"items" doc:"Worst first, and one per limit. After three of a kind, one item counts the rest."`
	Complete bool            `json:"complete" doc:"False if a part of the cluster could not be checked, so that findings may be missing."`
}

// AttentionItem is one line of the card.
type AttentionItem struct {
	Kind     string `json:"kind"`
	Severity string `json:"severity" enum:"critical,warning"`
	Text     string `json:"text"`
	Error    string `json:"error,omitzero" doc:"The last error of the job or schedule. Events and emails leave it out."`
	Link     string `json:"link" doc:"The path of the page on which the problem can be fixed."`
	Guide    string `json:"guide,omitzero" doc:"The path of the page of the manual that helps."`
}

// WithoutJobErrors returns the card for a user who may not read payloads, which the errors of jobs may quote.
func (a Attention) WithoutJobErrors() Attention {
	a.Items = slices.Clone(a.Items)
	for i := range a.Items {
		if item := &a.Items[i]; item.Kind == FailingJobs && item.Error != "" {
			item.Error = wire.ErrorWithheld
		}
	}
	return a
}

const shownPerKind = 3

// Summarize turns a cluster's findings, each kind's worst first, into the card.
func Summarize(all []Finding, cluster string, complete bool) Attention {
	card := Attention{Items: []AttentionItem{}, Complete: complete}
	all = onePerLimit(blockingFirst(all))
	total, seen := map[string]int64{}, map[string]int64{}
	for _, f := range all {
		total[f.Kind]++
	}
	for _, f := range all {
		seen[f.Kind]++
		switch kind := Kinds[f.Kind]; {
		case kind.rest == "" || seen[f.Kind] <= shownPerKind:
			card.Items = append(card.Items, AttentionItem{f.Kind, f.Severity, f.Text, clip(f.Error, maxErrorLength), Link(f.Page, cluster), Guide(f.Kind)})
		case seen[f.Kind] == shownPerKind+1:
			text := Plural(total[f.Kind]-shownPerKind, "more "+kind.rest)
			card.Items = append(card.Items, AttentionItem{Kind: f.Kind, Severity: Warning, Text: text, Link: Link(kind.restPage, cluster)})
		}
	}
	slices.SortStableFunc(card.Items, func(a, b AttentionItem) int { return cmp.Compare(a.Severity, b.Severity) }) // critical < warning
	return card
}

// blockingFirst returns the findings that are not fading. Those that block the cluster come first, and nearly full limits last,
// the fullest first. The others keep their order.
func blockingFirst(all []Finding) []Finding {
	var blocking, others, filling []Finding
	for _, f := range all {
		switch {
		case f.Fading:
		case f.blocks:
			blocking = append(blocking, f)
		case f.Kind == Limit:
			filling = append(filling, f)
		default:
			others = append(others, f)
		}
	}
	slices.SortStableFunc(filling, func(a, b Finding) int { return cmp.Compare(b.Size, a.Size) })
	return slices.Concat(blocking, others, filling)
}

// onePerLimit keeps only the first finding about each limit.
func onePerLimit(all []Finding) (kept []Finding) {
	seen := map[string]bool{}
	for _, f := range all {
		if f.limit == "" || !seen[f.limit] {
			kept = append(kept, f)
		}
		seen[f.limit] = true
	}
	return kept
}
