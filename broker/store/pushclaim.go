package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

var leasePushedCall = hotStatement("lease pushed", `SELECT candidate, uid, name, after, through, until, created_at
FROM queen.lease_pushed($1, $2, $3, $4, $5, $6, $7)`, true)

// errClaimFailed reports that a push or an ack was rolled back only because of the claims in its transaction.
var errClaimFailed = errors.New("a claim in a shared transaction failed")

// pushedClaim is a claim on the messages of a segment that is being pushed.
type pushedClaim struct {
	*Claim
	segment *Segment
	result  *Claimed
}

// pushAndClaim runs the push in c and the claims of segs in one commit, and returns a result per claim.
func pushAndClaim(ctx context.Context, conn *pgx.Conn, segs []Segment, push *hot, c *call, each func([][]byte)) ([][]Claimed, error) {
	var all []Claim
	var of []*Segment
	for i := range segs {
		for k := range segs[i].Claims {
			all, of = append(all, segs[i].Claims[k]), append(of, &segs[i])
		}
	}
	b := newClaimBundle(all, pg.LifeOf(conn))
	var claims []pushedClaim
	for i := range all {
		if b.readyCandidates(i) > 0 && of[i].RawBytes <= min(all[i].bytes(), cmp.Or(all[i].Memory, math.MaxInt64)) {
			claims = append(claims, pushedClaim{&all[i], of[i], &b.results[i][0]})
		}
	}
	if len(claims) == 0 {
		return b.results, runOn(ctx, conn, push, c, each)
	}
	lease := leasePushed(claims, b.life)
	defer lease.call.release()
	completed, err := commitTogether(conn, execution{push, c, each}, lease)
	if err != nil && completed == 1 && wire.AsError(err).Outcome == wire.OutcomeNone {
		return nil, errClaimFailed
	}
	return b.results, err
}

// leasePushed builds the statement that leases the pushed messages. The caller releases its call.
func leasePushed(claims []pushedClaim, life pg.Life) execution {
	c, n := newCall(), len(claims)
	c.texts(n, func(i int) string { return claims[i].Group })
	c.uuids(n, func(i int) uuid.UUID { return claims[i].Worker })
	c.int8s(n, func(i int) int64 { return claims[i].gate(0).Lease.Milliseconds() })
	c.int8s(n, func(i int) int64 { return int64(max(claims[i].Budget, 1)) })
	c.int8s(n, func(i int) int64 { return claims[i].segment.PartitionID })
	c.int8s(n, func(i int) int64 { return claims[i].gate(0).Of.Queue })
	c.int4s(n, func(i int) int32 { return int32(claims[i].segment.Count) })
	return execution{leasePushedCall, c, func(r [][]byte) {
		claim, after := &claims[asInt8(r[0])-1], asInt8(r[3])
		last := after + int64(claim.segment.Count)
		*claim.result = Claimed{
			PartitionID: claim.segment.PartitionID, Status: ClaimTook, UID: uuid.UUID(r[1]), Name: string(r[2]),
			After: after, Through: asInt8(r[4]), LastOffset: last, Attempt: 1, Expires: asTime(r[5]),
			Segments: []StoredSegment{{Base: after + 1, End: last, CreatedAt: asTime(r[6]), Blob: bytes.Clone(claim.segment.Blob), Life: life}},
		}
	}}
}

func withoutClaims(segs []Segment) []Segment {
	segs = slices.Clone(segs)
	for i := range segs {
		segs[i].Claims = nil
	}
	return segs
}
