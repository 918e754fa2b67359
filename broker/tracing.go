package broker

import (
	"github.com/queengate/queengate/broker/internal/batch"
	"github.com/queengate/queengate/internal/tracing"
)

// endTrip ends the span of a round trip that a request makes alone. Those that requests share are made by the combiner
// and the fuser.
func endTrip(s tracing.Span, c tracing.Cargo, err error) {
	s.EndTrip(c, batch.TraceCode(err))
}
