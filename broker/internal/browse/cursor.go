package browse

import (
	"bytes"
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dlq"
)

// position is a message's sort key: creation time, partition and offset, all descending.
type position struct {
	created   time.Time
	partition uuid.UUID
	offset    int64
}

func (p position) String() string {
	return fmt.Sprintf("%d_%s_%d", p.created.UnixMicro(), p.partition, p.offset)
}

// parsePosition reverses String. An empty string is the zero position.
func parsePosition(s string) (p position, err error) {
	if s == "" {
		return position{}, nil
	}
	head, tail, ok := lastCut(s)
	if ok {
		p.created, p.partition, ok = dlq.CutCursor(head)
	}
	if ok {
		p.offset, err = strconv.ParseInt(tail, 10, 64)
	}
	if !ok || err != nil || p.offset < 0 {
		return position{}, dlq.BadCursor()
	}
	return p, nil
}

// before reports that p comes first.
func (p position) before(q position) bool { return p.compare(q) < 0 }

// compare is negative if p comes first.
func (p position) compare(q position) int {
	return cmp.Or(q.created.Compare(p.created), bytes.Compare(q.partition[:], p.partition[:]), cmp.Compare(q.offset, p.offset))
}

func lastCut(s string) (head, tail string, ok bool) {
	i := strings.LastIndexByte(s, '_')
	if i < 0 {
		return "", "", false
	}
	return s[:i], s[i+1:], true
}
