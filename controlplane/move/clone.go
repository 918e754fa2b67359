package move

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/protocol/movewire"
)

// envelopeOverhead is about what the field names and the partition of an envelope take in a request.
const envelopeOverhead = 100

// Clone makes an import create a copy with a new identity, which can exist beside the original.
type Clone struct {
	BrokerTenant uuid.UUID
	Rewrite      func(c *movewire.Chunk, reencrypt func([]movewire.Envelope) error) (keep bool, _ error) // see package clone
	Unreadable   int64                                                                                   // the import counts the payloads that it could not decrypt
}

// reencrypt has the target, whose brokers hold the keys, encrypt the original's payloads for the copy.
func (c *Clone) reencrypt(ctx context.Context, target *cell, original uuid.UUID, envelopes []movewire.Envelope, maxBytes int) error {
	for len(envelopes) > 0 {
		var n, size int
		for _, e := range envelopes {
			// JSON takes up to six bytes for each byte of a name.
			if size += envelopeOverhead + 6*len(e.Queue) + len(e.ID) + len(e.NewID) + len(e.Data); n > 0 && size > maxBytes {
				break
			}
			n++
		}
		out, err := target.do(ctx, movewire.Message{Step: movewire.Reencrypt, Original: original, Envelopes: envelopes[:n]})
		switch {
		case err != nil:
			return err
		case len(out.Records) != n:
			return fmt.Errorf("cell %s returned %d of %d encrypted payloads", target.Slug, len(out.Records), n)
		}
		for i, data := range out.Records {
			copy(envelopes[i].Data, data) // the length stays the same
		}
		c.Unreadable += out.Number
		envelopes = envelopes[n:]
	}
	return nil
}
