package store

import (
	"context"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/seal"
)

// SQL cannot read an encrypted error. So the store compares those errors first, and gives each statement the ids of the matches.

const (
	sealedPage = 1000

	selectSealed = `SELECT d.id, d.failed_at, CASE WHEN ascii($4::text) = 1 THEN queen.cut_text(d.error, 512) ELSE d.error END
FROM queen.log_dlq d WHERE (SELECT t.encrypts FROM queen.tenants t WHERE t.tenant_id = $1) AND queen.is_sealed_text(d.error)
  AND ` + letterScope
)

// Indexes: log_dlq_tenant or log_dlq_queue. No lock.
var (
	newestSealed        = statement(selectSealed + ` AND (d.failed_at, d.id) < ($8, $9)` + letterPageEnd + ` LIMIT $10::integer`)
	newestSealedOfQueue = statement(selectSealed + letterOfQueue + ` AND (d.failed_at, d.id) < ($9, $10)` + letterPageEnd +
		` LIMIT $11::integer`)
	oldestSealed = statement(selectSealed + letterOfQueue + redrivable + ` AND (d.failed_at, d.id) > ($9, $10)
ORDER BY d.failed_at, d.id LIMIT $11::integer`)
)

func (f *LetterFilter) newestSealed() string {
	if f.Queue != "" {
		return newestSealedOfQueue
	}
	return newestSealed
}

// sealedMatches returns the dead letters whose encrypted errors match the filter, in the order of the statement from after on. It stops
// when it has at least want of them, unless that is 0.
func (s *Store) sealedMatches(ctx context.Context, tenant uuid.UUID, f *LetterFilter, sql string, after LetterKey, want int,
) (ids []uuid.UUID, err error) {
	for more := f.errorFilter() != nil; more && (want == 0 || len(ids) < want); {
		read := 0
		args := append(f.args(tenant), after.FailedAt, after.ID, sealedPage)
		err := s.query(ctx, "filter encrypted errors", sql, args, func(rows pgx.Rows) error {
			var stored string
			if err := rows.Scan(&after.ID, &after.FailedAt, &stored); err != nil {
				return err
			}
			read++
			if f.matchesError(s.keys.Load(), tenant, stored) {
				ids = append(ids, after.ID)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		more = read == sealedPage
	}
	return ids, nil
}

// matchesError is the filter by error of letterWhere. An error that cannot be decrypted matches no such filter.
func (f *LetterFilter) matchesError(keys *seal.Ring, tenant uuid.UUID, stored string) bool {
	if f.errorFilter() == nil {
		return true
	}
	text, err := seal.OpenText(keys, tenant, stored)
	if err != nil {
		return false
	}
	if f.Signature == "" {
		return strings.Contains(text, f.ErrorPart)
	}
	wanted := oneLine(f.Signature)
	firstWord := wanted[:strings.IndexAny(wanted+" ", " <")]
	if !strings.HasPrefix(text, firstWord) { // spares most errors the regular expressions
		return false
	}
	return SignatureOf(text) == wanted || signatureWithoutCodes(text) == wanted
}

// Twin is a dead letter of the same message as the dead letter Of, usually from another consumer group.
type Twin struct{ ID, Of uuid.UUID }

// Indexes: log_dlq_pkey, log_dlq_offset.
var letterTwins = statement(`SELECT d.id, o.id, CASE WHEN $4::text IS NULL THEN '' ELSE d.error END
FROM queen.log_dlq o CROSS JOIN LATERAL (
    SELECT * FROM queen.log_dlq d WHERE d.partition_id = o.partition_id AND d.offset_ = o.offset_ AND d.id <> o.id OFFSET 0) d
WHERE o.id = ANY ($9) AND d.payload IS NOT NULL AND ` + letterScope + letterOfQueue + redrivable)

// Twins returns the twins of some dead letters, as far as the redrive's filter selects them. One read, no lock.
func (s *Store) Twins(ctx context.Context, r *Redrive, letters []uuid.UUID) (twins []Twin, err error) {
	err = s.query(ctx, "find twins", letterTwins, append(r.Filter.args(r.Tenant), letters), func(rows pgx.Rows) error {
		var t Twin
		var stored string
		if err := rows.Scan(&t.ID, &t.Of, &stored); err != nil {
			return err
		}
		if r.Filter.matchesError(s.keys.Load(), r.Tenant, stored) {
			twins = append(twins, t)
		}
		return nil
	})
	return twins, err
}
