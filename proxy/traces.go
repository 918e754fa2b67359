package proxy

import (
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

func init() { measurers[wire.OpAddTrace] = measureTrace }

// measureTrace charges a trace event as storage, but not as a message.
func measureTrace(_ *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	t, err := wire.ScanTrace(body)
	ask.Cost, ask.Trace, ask.PayloadBytes = wire.CostMessages, true, int64(t.StoredSize())
	return ask, err
}
