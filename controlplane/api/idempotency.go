package control

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"

	"github.com/go-json-experiment/json"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

const (
	idempotencyHeader = "Idempotency-Key"
	maxIdempotencyKey = 255
)

// idempotencyKey stores the response to a write, in the write's transaction. Responses can hold new secrets, so they are
// encrypted with a key that the database never sees. The request is the cipher's additional data: only the same request
// can decrypt the response. A nil idempotencyKey stores nothing.
type idempotencyKey struct {
	id      []byte
	cipher  cipher.AEAD
	request []byte
}

func (c *call) idempotencyKey() (*idempotencyKey, error) {
	header := c.r.Header.Values(idempotencyHeader)
	if header == nil {
		return nil, nil
	}
	if len(header) > 1 || header[0] == "" || len(header[0]) > maxIdempotencyKey {
		return nil, badField(idempotencyHeader, "expected one value of 1 to %d characters", maxIdempotencyKey)
	}
	_, actor := c.caller.actor()
	secret, err := hkdf.Key(sha256.New, c.api.opts.Secret, actor[:], "queengate idempotency "+header[0], 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(secret)
	if err != nil {
		return nil, err
	}
	// The id does not depend on the secret: after its rotation a repeat is refused, not run again.
	id := sha256.Sum256([]byte(header[0]))
	k := &idempotencyKey{id: id[:]}
	if k.cipher, err = cipher.NewGCMWithRandomNonce(block); err != nil {
		return nil, err
	}
	request := []any{c.r.Method, c.r.URL.EscapedPath(), c.query, c.cluster, c.input}
	if named := c.priceFields(); len(named) > 0 {
		request = append(request, named)
	}
	k.request, err = json.Marshal(request, json.Deterministic(true))
	return k, err
}

// load returns the stored response, or nil.
func (k *idempotencyKey) load(c *call) (*response, error) {
	if k == nil {
		return nil, nil
	}
	_, actor := c.caller.actor()
	sealed, err := value[[]byte](c, "",
		"SELECT response FROM queengate.idempotent_responses WHERE actor_id = $1 AND key_hash = $2 AND expires_at > now()", actor, k.id)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	plain, err := k.cipher.Open(nil, nil, sealed, k.request)
	if err != nil {
		return nil, fieldError(wire.Conflict, idempotencyHeader, "already used for a different request")
	}
	res := &response{replayed: true}
	return res, json.Unmarshal(plain, res)
}

func (k *idempotencyKey) save(c *call, out any) error {
	if k == nil {
		return nil
	}
	res, err := newResponse(out)
	if err != nil {
		return err
	}
	plain, err := json.Marshal(res)
	if err != nil {
		return err
	}
	_, actor := c.caller.actor()
	return c.exec("", "SELECT queengate.save_idempotent_response($1, $2, $3, $4)", actor, k.id, c.tenant, k.cipher.Seal(nil, nil, plain, k.request))
}
