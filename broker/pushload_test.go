package broker

import (
	"fmt"
	"strings"

	"github.com/queengate/queengate/internal/testkit/steady"
)

// check returns an error unless the response has the status and contains part. err is the error of its request.
func (a answer) check(err error, status int, part string) error {
	if err == nil && (a.status != status || !strings.Contains(a.body, part)) {
		return fmt.Errorf("got %d %.400s, want %d with %s", a.status, a.body, status, part)
	}
	return err
}

// pushLoad keeps pushing to the partition "load" of the queue "q".
type pushLoad struct {
	*steady.Load
	target   *world
	accepted []string
}

func (w *world) keepPushing() *pushLoad {
	p := &pushLoad{target: w}
	p.Load = steady.Start(w.t, func() error {
		id := fmt.Sprint("load-", len(p.accepted))
		a, err := p.target.try("POST", "/api/v1/push", items(item("q", "load", id)))
		if a.status == 201 {
			p.accepted = append(p.accepted, id)
		}
		return a.check(err, 201, `"queued"`)
	})
	return p
}

// wantAllStored waits until pushes bypass the spool, and checks that every accepted one is stored once and in order.
func (p *pushLoad) wantAllStored() {
	p.target.t.Helper()
	p.Finish()
	p.target.wantStored("q", "load", p.accepted...)
}
