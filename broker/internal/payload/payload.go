// Package payload encrypts payloads on their way to the database and decrypts them on their way out. Each ciphertext
// is bound to its tenant, queue, partition and transaction id.
package payload

import (
	"bytes"
	"errors"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/telemetry/metric"
	"github.com/queengate/queengate/wire"
)

// Cipher encrypts and decrypts payloads and counts both.
type Cipher struct {
	keys      *seal.Ring
	encrypted prometheus.Counter
	decrypted map[seal.KeyID]prometheus.Counter
	failed    map[wire.Code]prometheus.Counter
}

// NewCipher registers the cipher's counters on reg. Both keys and reg may be nil.
func NewCipher(keys *seal.Ring, reg prometheus.Registerer) *Cipher {
	c := &Cipher{decrypted: map[seal.KeyID]prometheus.Counter{}, failed: map[wire.Code]prometheus.Counter{}}
	c.keys = seal.Observed(keys, c.countOpened)
	c.encrypted = metric.Counter(reg, "queengate_broker_sealed_total", "Payloads that were encrypted to be stored.")
	decrypted := metric.CounterVec(reg, "queengate_broker_opened_total",
		"Payloads and values that were decrypted, by the id of their key.", "key")
	failed := metric.CounterVec(reg, "queengate_broker_unopened_total",
		"Payloads and values that could not be decrypted: missing key or corrupt data.", "reason")
	for _, id := range keys.IDs() {
		c.decrypted[id] = decrypted.WithLabelValues(id.String())
	}
	for _, reason := range []wire.Code{wire.EncryptionKeyMissing, wire.MessageCorrupt} {
		c.failed[reason] = failed.WithLabelValues(string(reason))
	}
	return c
}

func (c *Cipher) countOpened(id seal.KeyID, err error) {
	switch {
	case err == nil:
		c.decrypted[id].Inc()
	case errors.Is(err, seal.ErrKey):
		c.failed[wire.EncryptionKeyMissing].Inc()
	default:
		c.failed[wire.MessageCorrupt].Inc()
	}
}

// Keys returns the keys for values other than payloads. What they decrypt is counted too.
func (c *Cipher) Keys() *seal.Ring { return c.keys }

// Seal returns frames as the partition stores them: the frames themselves, or copies with sealed payloads when its
// queue is encrypted. Error: wire.EncryptionKeyMissing.
func (c *Cipher) Seal(to *store.Partition, frames []segment.Frame) ([]segment.Frame, error) {
	if !to.Encrypted {
		return frames, nil
	}
	return c.SealAll(to, frames)
}

// SealAll returns copies of the frames with payloads sealed for the partition, whatever its queue asks for.
func (c *Cipher) SealAll(to *store.Partition, frames []segment.Frame) ([]segment.Frame, error) {
	at := placeIn(to)
	size := len(frames) * seal.Overhead
	for i := range frames {
		size += len(frames[i].Payload)
	}
	room := make([]byte, 0, size)
	out := make([]segment.Frame, len(frames))
	for i := range frames {
		start := len(room)
		var err error
		if room, err = c.keys.Seal(room, &at, frames[i].TransactionID, frames[i].Payload); err != nil {
			return nil, store.KeyError(err)
		}
		out[i] = frames[i]
		out[i].Payload, out[i].Encrypted, out[i].Added = room[start:len(room):len(room)], true, seal.Overhead
	}
	c.encrypted.Add(float64(len(frames)))
	return out, nil
}

func placeIn(p *store.Partition) seal.Place {
	return seal.Place{Tenant: p.Tenant, Queue: p.Queue, Partition: p.ID}
}

// Open returns a frame's plaintext payload. It fails as Decrypt does.
func (c *Cipher) Open(at *seal.Place, f *segment.Frame) ([]byte, error) {
	if !f.Encrypted {
		return f.Payload, nil
	}
	return c.Decrypt(at, f.TransactionID, f.Payload)
}

// OpenDeadLetter returns a dead letter's plaintext payload, or nil if retention removed it.
func (c *Cipher) OpenDeadLetter(tenant uuid.UUID, l *store.Letter) ([]byte, error) {
	if !seal.Is(l.Payload) {
		return l.Payload, nil
	}
	at := seal.Place{Tenant: tenant, Queue: l.Queue, Partition: l.PartitionID}
	return c.Decrypt(&at, l.TransactionID, l.Payload)
}

// Decrypt opens an envelope. It fails with wire.EncryptionKeyMissing, or with wire.MessageCorrupt if the envelope was
// altered or belongs elsewhere.
func (c *Cipher) Decrypt(at *seal.Place, transactionID string, envelope []byte) ([]byte, error) {
	payload, err := c.keys.Open(nil, at, transactionID, envelope)
	if err == nil {
		return payload, nil
	}
	e := store.KeyError(err)
	if errors.Is(err, seal.ErrKey) {
		id, _ := seal.KeyOf(envelope)
		e.Detail = "the message is encrypted with the key " + id.String() + ", which this broker does not have"
	}
	return nil, e
}

// View is a payload as browsing shows it.
type View struct {
	Payload   []byte // nil: gone, withheld, or it could not be decrypted
	encrypted bool   // as it is stored
	withheld  bool   // the reader may not see it
	errorText string // why it could not be decrypted
	preview   []byte // replaces Payload: see Shorten
	size      int    // of the payload that preview begins
}

// Shorten replaces the payload by its first n bytes as text, and drops its headers. With n = 0 it does nothing.
func (s *View) Shorten(n int) {
	if n > 0 && s.Payload != nil {
		bare, _ := wire.SplitContent(s.Payload)
		s.preview = bytes.ToValidUTF8(bare[:min(n, len(bare))], nil)
		s.size, s.Payload = len(bare), nil
	}
}

// Available reports whether the reader can get the payload.
func (s *View) Available() bool { return s.Payload != nil || s.size > 0 }

// View prepares a message's payload for display, or withholds it.
func (c *Cipher) View(lane *store.BrowsePartition, f *segment.Frame, withhold bool) View {
	if withhold {
		return View{encrypted: f.Encrypted, withheld: true}
	}
	at := seal.Place{Tenant: lane.Queue.Tenant, Queue: lane.Queue.Name, Partition: lane.ID}
	payload, err := c.Open(&at, f)
	return newView(payload, f.Encrypted, err)
}

// ViewDeadLetter is View for a dead letter.
func (c *Cipher) ViewDeadLetter(tenant uuid.UUID, l *store.Letter, withhold bool) View {
	if withhold {
		return View{encrypted: seal.Is(l.Payload), withheld: true}
	}
	payload, err := c.OpenDeadLetter(tenant, l)
	return newView(payload, seal.Is(l.Payload), err)
}

func newView(payload []byte, encrypted bool, err error) View {
	s := View{Payload: payload, encrypted: encrypted}
	if err != nil {
		s.Payload, s.errorText = nil, wire.AsError(err).Text()
	}
	return s
}

// Presence is the JSON members that say whether a payload is encrypted and why it is absent.
type Presence struct {
	Encrypted bool    `json:"isEncrypted"`
	Preview   *string `json:"payloadPreview,omitempty"`
	Bytes     int     `json:"payloadBytes,omitempty"`
	Withheld  bool    `json:"payloadWithheld,omitempty"`
	Error     string  `json:"payloadError,omitempty"`
}

// Presence returns the members that follow the payload in a response.
func (s *View) Presence() Presence {
	p := Presence{Encrypted: s.encrypted, Bytes: s.size, Withheld: s.withheld, Error: s.errorText}
	if s.size > 0 {
		p.Preview = new(string(s.preview))
	}
	return p
}
