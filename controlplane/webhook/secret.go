package webhook

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
)

var errSecretUnreadable = errors.New("cannot decrypt the signing secret: rotate it, or ask the operator to restore the storage key")

// NewSecret returns a signing secret for a webhook, as shown to its owner and as stored.
func (s *Service) NewSecret(webhook uuid.UUID) (shown string, stored []byte) {
	secret := make([]byte, 32)
	rand.Read(secret)
	return "whsec_" + base64.StdEncoding.EncodeToString(secret), s.keys.Encrypt(webhook.String(), secret)
}

// signedHeader returns the headers of an attempt. After a rotation they carry a signature for each secret.
func (s *Service) signedHeader(d *delivery, body []byte, now time.Time) (http.Header, error) {
	timestamp := strconv.FormatInt(now.Unix(), 10)
	sign := func(secret []byte) string {
		mac := hmac.New(sha256.New, secret)
		fmt.Fprintf(mac, "%s.%s.%s", d.ID, timestamp, body)
		return "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
	}
	secret, _, err := s.keys.Decrypt(d.Webhook.String(), d.Secret)
	if err != nil {
		s.opts.Log.Error("cannot decrypt a webhook's secret; check acme.storage_keys", "webhook", d.Webhook)
		return nil, errSecretUnreadable
	}
	signatures := sign(secret)
	if previous, _, err := s.keys.Decrypt(d.Webhook.String(), d.PreviousSecret); err == nil {
		signatures += " " + sign(previous)
	}
	return http.Header{
		"Content-Type": {"application/json"}, "User-Agent": {"Queengate-Webhooks"},
		"Webhook-Id": {d.ID.String()}, "Webhook-Timestamp": {timestamp}, "Webhook-Signature": {signatures},
	}, nil
}

// reencrypt moves the secrets that are stored under older storage keys to the first one.
func (s *Service) reencrypt(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	var updates pgx.Batch
	for _, column := range []string{"secret", "previous_secret"} {
		var id uuid.UUID
		var stored []byte
		rows, _ := pg.Wrap(s.opts.Pool).Query(ctx, "SELECT id, "+column+" FROM queengate.webhooks") // ForEachRow reports the error
		_, err := pgx.ForEachRow(rows, []any{&id, &stored}, func() error {
			if secret, key, err := s.keys.Decrypt(id.String(), stored); err == nil && key > 0 {
				updates.Queue("UPDATE queengate.webhooks SET "+column+" = $3 WHERE id = $1 AND "+column+" = $2",
					id, stored, s.keys.Encrypt(id.String(), secret))
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return pg.Wrap(s.opts.Pool).ExecBatch(ctx, &updates)
}
