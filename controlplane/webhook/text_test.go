package webhook

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestNamesStayTextInSlack(t *testing.T) {
	w := newWorld(t)
	w.service = w.gateway(func(o *Options) { o.PublicURL = "https://q.example" })
	h := w.hook(w.acme, 200)
	w.query("SELECT queengate.raise_event($1, 'alert.dead_letters', $2)", w.acme, map[string]any{"state": "firing", "dead_letters": 1, "queue": "<!channel>&\n"})
	h.attempt()
	var body struct {
		Text, URL string
		Mrkdwn    *bool
	}
	w.must(json.Unmarshal((<-h.requests).body, &body))
	const link = "https://q.example/dashboard/dead-letters?queue=%3C%21channel%3E%26%0A&cluster=acme"
	if want := `acme: "&lt;!channel&gt;&amp;\u000a" has 1 dead letter. ` + strings.Replace(link, "&", "&amp;", 1); body.Text != want || body.URL != link || body.Mrkdwn == nil || *body.Mrkdwn {
		t.Errorf("got %+v, want the text %s", body, want)
	}
}
