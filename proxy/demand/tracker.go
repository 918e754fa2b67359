package demand

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// Tracker buffers one cluster's demand until its Recorder saves it. A cluster may have several, and an idle one holds no
// buffer. It is safe for concurrent use, and a nil Tracker records nothing.
type Tracker struct {
	recorder *Recorder
	cluster  uuid.UUID

	mu       sync.Mutex
	active   bool // listed in the recorder
	buffers  []*buffer
	parked   int64 // polls waiting now
	parkedTo int64 // the first Unix second that does not yet include them
	saved    int64 // the last Unix second whose parked polls were saved
	savedTop int64 // and their number

	// A cluster that only renews its long polls is saved at each multiple of idleSaveSeconds.
	held      []row // encoded, but not yet passed to the recorder
	holdUntil int64 // Unix seconds; any other demand resets it
	heldPolls int64 // polls that waited at the last save; more are new demand
}

// idleSaveSeconds bounds how late a preview sees the renewed polls of another gateway, and how many a crash loses. It divides
// an hour, so that each hour is complete before it is compacted. Until the save, a cluster holds three bytes for each second.
const idleSaveSeconds = 30 * 60

// buffer is the unsaved part of one hour.
type buffer struct {
	hour    int64
	first   int // the second of the hour that seconds begins with
	seconds [][seriesCount]sample
	sizes   histograms
}

// at returns the samples of a Unix second and the histograms of its hour. t is locked.
func (t *Tracker) at(unix int64) (*[seriesCount]sample, *histograms) {
	hour, second := unix/hourSeconds, int(unix%hourSeconds)
	i := slices.IndexFunc(t.buffers, func(b *buffer) bool { return b.hour == hour })
	if i < 0 {
		i, t.buffers = len(t.buffers), append(t.buffers, &buffer{hour: hour, first: second})
		if !t.active {
			t.active = true
			t.recorder.activate(t)
		}
	}
	b := t.buffers[i]
	if second < b.first {
		b.seconds, b.first = append(make([][seriesCount]sample, b.first-second), b.seconds...), second
	}
	for second-b.first >= len(b.seconds) {
		b.seconds = append(b.seconds, [seriesCount]sample{})
	}
	return &b.seconds[second-b.first], &b.sizes
}

func partOf(now time.Time) uint8 { return 1 << (uint(now.Nanosecond()) / (1e9 / secondParts)) }

// Delivered records n first deliveries.
func (t *Tracker) Delivered(n int, now time.Time) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	second, _ := t.at(now.Unix())
	t.holdUntil = 0
	second[seriesDelivery].add(0, uint64(n), partOf(now))
}

// Polled records that a consumer group reads from the cluster.
func (t *Tracker) Polled(group string, now time.Time) {
	t.size(sizeGroups+sizeID(xxhash.Sum64String(group)%uint64(groupIDs)), 1, now)
}

// Feature records an admitted request that needs f.
func (t *Tracker) Feature(f wire.Feature, now time.Time) {
	if i := slices.Index(features, f); i >= 0 {
		t.size(sizeFeatures+sizeID(i), 1, now)
	}
}

// TimerDelay records the longest delay of a request that schedules timers.
func (t *Tracker) TimerDelay(delay time.Duration, now time.Time) {
	t.size(sizeTimerDelay, max(1, int64(math.Ceil(delay.Seconds()))), now)
}

func (t *Tracker) size(id sizeID, n int64, now time.Time) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	_, sizes := t.at(now.Unix())
	sizes.add(id, n, 1, now.Unix())
}

// Park records the start of a long poll. Call Unpark at its end.
func (t *Tracker) Park(now time.Time) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.extendParked(now.Unix())
	if t.parked++; t.parked > t.heldPolls {
		t.holdUntil = 0
	}
	t.noteParked(now.Unix()).add(1, 0, 0)
}

// Unpark records the end of a long poll.
func (t *Tracker) Unpark(now time.Time) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.extendParked(now.Unix())
	t.parked--
}

// RefusedPoll records a long poll that got no slot. It counts as waiting in that second.
func (t *Tracker) RefusedPoll(now time.Time) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.extendParked(now.Unix())
	t.holdUntil = 0
	t.noteParked(now.Unix()).add(1, 1, 0)
}

// extendParked notes the waiting polls in every second up to unix, since other gateways may start polls in any of them.
func (t *Tracker) extendParked(unix int64) {
	for s := max(t.parkedTo, unix-hourSeconds); t.parked > 0 && s <= unix; s++ {
		t.noteParked(s)
	}
	t.parkedTo = max(t.parkedTo, unix+1)
}

func (t *Tracker) noteParked(unix int64) *sample {
	n := t.parked
	if unix <= t.saved { // rows add up, so leave out what an earlier one has
		n -= min(n, t.savedTop)
	}
	second, _ := t.at(unix)
	s := &second[seriesParked]
	s.add(0, uint64(max(0, n-s.amount())), math.MaxUint8)
	return s
}

// take returns the rows to save. Unless all is set, it holds back those of a cluster that only renews its polls.
func (t *Tracker) take(unix int64, all bool) []row {
	t.mu.Lock()
	defer t.mu.Unlock()
	left := t.holdUntil - unix // above idleSaveSeconds if the clock was set back
	hold := !all && t.parked > 0 && left > 0 && left <= idleSaveSeconds
	if !hold || len(t.buffers) > 0 {
		t.encodeBuffers(unix)
	}
	if t.active = t.parked > 0; t.active {
		t.recorder.activate(t)
	}
	if hold {
		return nil
	}
	rows := t.held
	t.held, t.holdUntil, t.heldPolls = nil, unix-unix%idleSaveSeconds+idleSaveSeconds, t.parked
	return rows
}

// peek returns the rows that take would, and keeps them. The caller must not modify their columns.
func (t *Tracker) peek(unix int64) []row {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.extendParked(unix)
	rows := slices.Clone(t.held)
	for _, b := range t.buffers {
		r := row{cluster: t.cluster, hour: b.hour}
		b.appendTo(&r)
		rows = append(rows, r)
	}
	return rows
}

// encodeBuffers moves everything up to unix into t.held, where it takes far less memory.
func (t *Tracker) encodeBuffers(unix int64) {
	t.extendParked(unix)
	if last := t.parkedTo - 1; last != t.saved {
		t.saved, t.savedTop = last, 0
	}
	for _, b := range t.buffers {
		if i := t.saved - b.hour*hourSeconds - int64(b.first); i >= 0 && i < int64(len(b.seconds)) {
			t.savedTop += b.seconds[i][seriesParked].amount()
		}
		if n := len(t.held); n == 0 || t.held[n-1].hour != b.hour {
			t.held = append(t.held, row{cluster: t.cluster, hour: b.hour})
		}
		b.appendTo(&t.held[len(t.held)-1])
	}
	t.buffers = nil
}

// appendTo adds b to a row of its hour. Concatenated encodings add up, as rows do.
func (b *buffer) appendTo(r *row) {
	samples := make([]sample, len(b.seconds))
	for id := range seriesCount {
		for i := range samples {
			samples[i] = b.seconds[i][id]
		}
		r.columns[id] = appendSeries(r.columns[id], b.first, samples)
	}
	r.columns[sizesColumn] = append(r.columns[sizesColumn], b.sizes.encode()...)
}
