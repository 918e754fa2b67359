//go:build system

package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/wire"
)

func TestDeadLettersBeyondTheMemoryLimitTakeAnotherCommit(t *testing.T) {
	t.Parallel()
	j := newWorld(t).newJobs("")
	var groups []AckGroup
	for at := range int64(6) {
		j.push(j.lane, 1)
		groups = append(groups, j.group(j.lane, j.expect(1, fmt.Sprintf("%d-%[1]d#1", at)), said(at, wire.AckDLQ)))
	}
	large := segment.Frame{TransactionID: "large", Payload: []byte(strings.Repeat("1", maxDeadLetterBytes/5+1))}
	j.exec("UPDATE queen.log_segments SET blob = $1 WHERE base_offset < 5", segment.Encode(nil, []segment.Frame{large}))
	if _, err := j.store.Transact(j.ctx, &Transaction{Tenant: j.tenant, Acks: groups}); err == nil ||
		wire.AsError(err).Code != wire.PayloadTooLarge {
		t.Fatalf("transaction: %v", err)
	}
	j.ack(groups...)
	var dead, commits int
	j.scan("SELECT count(payload), count(DISTINCT xmin::text) FROM queen.log_dlq", nil, &dead, &commits)
	if dead != 6 || commits != 2 {
		t.Errorf("%d dead letters in %d commits", dead, commits)
	}
}
