//go:build system

package conformance

import (
	"strings"
)

// serverWarnings adds a mistake to every pop. Acks then get more warnings than a client keeps, and some that are unfit to print.
func serverWarnings(s *session) {
	s.inject("/pop", always, func(x *exchange, forward func()) {
		x.uri += "&wiat=5"
		forward()
	})
	s.inject("/ack", always, func(x *exchange, forward func()) {
		x.uri, _, _ = strings.Cut(x.uri, "?") // without next, the consumer has to pop again
		if forward(); x.header != nil {
			x.header.Set("X-Queen-Warning", `"unfit\u001b", "m0", "`+strings.Join(numbered(150), `", "`)+`"`)
		}
	})
	c := s.consume(fields{})
	for _, id := range []string{"a", "b"} {
		s.seed("Default", id)
		c.expect(id, 1).complete()
		s.awaitDepth(0)
	}
	c.stop()
	var log strings.Builder
	for _, e := range c.Events("log") {
		log.WriteString(e.Text + "\n")
	}
	linked := "'wiat' is ignored; did you mean wait? (see " + s.url + "/docs/reference/warnings)" // the injected ones have no Link
	for text, want := range map[string]int{linked: 1, "(see ": 1, "warning: m0": 1, "unfit": 0, "server warning: ": 100} {
		equal(s, "log lines with "+text, strings.Count(log.String(), text), want)
	}
}
