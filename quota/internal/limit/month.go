package limit

import (
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/meter"
)

// MonthCount is this gateway's message count for one month.
type MonthCount struct {
	Month meter.Month
	Own   int64
	Saved int64 // the part of Own that is in the control database
}

// Month counts the messages of the tenant's current calendar month: this gateway's, plus the last known count of the
// others. Own is complete only when Known is set, since this gateway may have counted and evicted the cluster before.
type Month struct {
	MonthCount
	begin, End int64 // Unix seconds, half-open; both zero before the first roll
	Known      bool  // the totals were loaded from the database or Redis
	Others     int64 // counted by others; in a fleet also what they have admitted
	Reserved   int64 // admitted here, not yet ended
	Anchor     int64 // this gateway's usage when Others was loaded
	LoadedAt   int64 // when Others was loaded from the database, in Unix seconds

	Warned int // the highest warning threshold reported, in percent

	Past      MonthCount // the previous month, for requests admitted before it ended
	PastKnown bool
}

// Roll switches to the month that contains now. A new month's totals must be loaded.
func (m *Month) Roll(now time.Time, zone plans.Zone) {
	if t := now.Unix(); t < m.End && t >= m.begin {
		return
	}
	id, begin, end := meter.MonthOf(now, zone.Location())
	m.begin, m.End = begin.Unix(), end.Unix()
	switch id {
	case m.Month:
		return
	case m.Past.Month: // the tenant moved west within hours of the turn
		m.Past, m.MonthCount = m.MonthCount, m.Past
		m.Known, m.PastKnown = m.PastKnown, m.Known
	default:
		m.Past, m.MonthCount = m.MonthCount, MonthCount{Month: id}
		m.Known, m.PastKnown = false, m.Known
	}
	m.Others, m.Reserved, m.Anchor, m.Warned = 0, 0, 0, 0
}

// ZoneChanged makes the next Roll recompute the month's bounds.
func (m *Month) ZoneChanged() { m.begin, m.End = 0, 0 }

// caution limits a degraded gateway to a quarter of its share of the remaining quota between two saves. Its view of the
// others is one save old; with this margin the total stays within the quota.
const caution = 4

// Used returns the month's usage with requests in flight. In degraded mode, usage since the last load counts for all
// parts gateways, times caution.
func (m *Month) Used(parts int64) int64 {
	if parts > 1 {
		parts *= caution
	}
	return m.Others + m.Anchor + parts*(m.Own+m.Reserved-m.Anchor)
}

// SetTotals records the month's total and this gateway's part of it.
func (m *Month) SetTotals(all, ours int64) {
	if !m.Known {
		m.Known = true
		m.Own = max(m.Own, ours) // ours is an earlier value of the same count
	}
	m.Others = max(0, all-ours)
	m.Anchor = ours
}

// Count adds messages to the month in which they were admitted. Months before the previous one are closed.
func (m *Month) Count(in meter.Month, messages int64) {
	switch in {
	case m.Month:
		m.Own += messages
	case m.Past.Month:
		m.Past.Own += messages
	}
}

// Unsaved reports whether some usage is not yet in the control database.
func (m *Month) Unsaved() bool { return m.Own > m.Saved || m.Past.Own > m.Past.Saved }

// Until is the time to the next month.
func (m *Month) Until(now time.Time) time.Duration { return max(0, time.Unix(m.End, 0).Sub(now)) }
