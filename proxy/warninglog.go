package proxy

import (
	"strings"
	"sync"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/plans"
)

const (
	maxLoggedWarnings = 1000 // between two calls of TakeWarnings; beyond it the cluster with the most loses some
	maxAgentBytes     = 100
	maxWarningBytes   = 400
)

// SeenWarning is a warning that one or more requests have got. Its texts are valid UTF-8 without control characters.
type SeenWarning struct {
	Cluster   uuid.UUID `json:"cluster_id"`
	Sender    string    `json:"sender"`
	UserAgent string    `json:"user_agent"`
	Route     string    `json:"route"`
	Warning   string    `json:"warning"`
}

// warningSource is a SeenWarning before its texts are written, which a request should not wait for.
type warningSource struct {
	cluster                   uuid.UUID
	key                       *plans.Key
	issuer                    *plans.Issuer // all its tokens are one sender, since each may belong to another user
	userAgent, route, warning string
}

// warningLog collects the distinct warnings of requests. It is safe for concurrent use.
type warningLog struct {
	mu   sync.Mutex
	seen *fair.Map[uuid.UUID, warningSource, struct{}]
}

func newWarningLog() *warningLog {
	return &warningLog{seen: fair.NewMap[uuid.UUID, warningSource, struct{}](maxLoggedWarnings, 0)}
}

// add leaves out the dashboard, which is upgraded with the gateway.
func (l *warningLog) add(h *fasthttp.RequestHeader, ex *exchange) {
	warnings := ex.parser.Warnings()
	if len(warnings) == 0 || ex.cluster == nil || ex.route == nil || ex.principal.Dashboard {
		return
	}
	agent := h.UserAgent()
	agent = agent[:min(len(agent), maxAgentBytes)]
	source := warningSource{cluster: ex.cluster.ID, key: ex.principal.Key, userAgent: string(agent), route: ex.route.Name()}
	if token := ex.principal.External; token != nil {
		source.issuer = token.Issuer
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, text := range warnings {
		source.warning = text[:min(len(text), maxWarningBytes)]
		if l.seen.Get(source) == nil {
			l.seen.Add(source.cluster, source, struct{}{})
		}
	}
}

// TakeWarnings returns the warnings that requests have got since the last call.
func (g *Gateway) TakeWarnings() (all []SeenWarning) {
	l := g.warnings
	l.mu.Lock()
	seen := l.seen
	l.seen = newWarningLog().seen
	l.mu.Unlock()
	for s := range seen.OldestFirst {
		all = append(all, SeenWarning{s.cluster, s.sender(), printable(s.userAgent), s.route, printable(s.warning)})
	}
	return all
}

func (s warningSource) sender() string {
	switch {
	case s.key != nil:
		return findings.KeyLabel("API", s.key.Name, s.key.PublicID)
	case s.issuer != nil:
		return "A token of the issuer " + findings.Name(s.issuer.Name)
	}
	return "A token of a login or an operator"
}

// printable replaces all but visible ASCII, in which warnings and real User-Agent headers are written.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, text)
}
