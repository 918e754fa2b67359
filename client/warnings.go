package client

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/queengate/queengate/wire"
)

// maxWarnings is how many distinct warnings of the server a client reports.
const maxWarnings = 100

// warningsPage explains warnings. A gateway that serves it says so in a Link header.
const warningsPage = "/docs/reference/warnings"

// seenWarnings holds the warnings that have been reported. Safe for concurrent use.
type seenWarnings struct {
	mu    sync.Mutex
	texts []string
}

// add reports whether text is new and within the limit.
func (s *seenWarnings) add(text string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.texts) == maxWarnings || slices.Contains(s.texts, text) {
		return false
	}
	s.texts = append(s.texts, text)
	return true
}

// reportWarnings reports the new warnings of a response from the URL base.
func (s *shared) reportWarnings(ctx context.Context, base string, header http.Header) {
	for _, text := range wire.ParseWarnings(header.Get(wire.HeaderWarning)) {
		switch {
		case !s.warnings.add(text):
		case s.onWarning != nil:
			s.onWarning(text)
		default:
			if strings.Contains(strings.Join(header.Values("Link"), ","), "<"+warningsPage+">") {
				text += " (see " + base + warningsPage + ")"
			}
			s.log().WarnContext(ctx, "queengate: server warning: "+text)
		}
	}
}
