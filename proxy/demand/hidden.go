package demand

import "math"

// A refused push is never delivered, popped or acknowledged, so the recording lacks the demand that it would have caused. This
// file estimates that hidden demand from what the admitted pushes caused at about the same time.

// blockSeconds is the resolution of the estimate. Each block is judged together with its two neighbours, since deliveries lag.
const (
	blockSeconds = 30
	hourBlocks   = hourSeconds / blockSeconds
)

// hiddenColumns are the columns that the estimate reads.
var hiddenColumns = [...]seriesID{seriesRefusedPushes, seriesRefusedForBytes, seriesMessages, seriesDelivery, sizesColumn}

// hasHiddenDemand reports whether refused pushes hide demand on a limit.
func hasHiddenDemand(id seriesID) bool {
	return id == seriesRequests || id == seriesMessages || id == seriesBytes || id == seriesDelivery
}

// refusers selects refused pushes by the rate that refused them.
type refusers struct{ messages, bytes, requests bool }

// extraDemand is added to one second of a limit. As in bucket.replay, requests need their amount, and a debit is always taken.
type extraDemand struct{ requests, amount, debit int64 }

// hidden returns what the selected pushes of a second would have added to a limit. It leaves out the pushes that the limit
// refused itself, which its own series has. withDeliveries says that deliveries are debited from the message rate.
func (h *hourSum) hidden(id seriesID, second int64, by refusers, withDeliveries bool) extraDemand {
	refused, refusedForBytes := h.series[seriesRefusedPushes][second], h.series[seriesRefusedForBytes][second]
	if refused|refusedForBytes == 0 {
		return extraDemand{}
	}
	r := h.ratiosAt(second)
	var byMessageRate, byByteRate, byRequestRate float64 // in messages
	if by.messages {
		byMessageRate = float64(refused.amount())
	}
	if by.bytes {
		byByteRate = float64(refusedForBytes.amount())
	}
	if by.requests {
		byRequestRate = float64(refused.requests()) * r.batch
	}
	deliveries := (byMessageRate + byByteRate + byRequestRate) * r.deliveries
	consumerRequests := deliveries * r.requests

	var extra extraDemand
	switch id {
	case seriesRequests:
		if byRequestRate > 0 { // that rate has held back the consumers of the admitted pushes too
			t := h.traffic(int(second), int(second)+1)
			consumerRequests += max(0, float64(t.admitted())*r.deliveries*r.requests-float64(t.consumerRequests))
		}
		extra.requests = round((byMessageRate+byByteRate)/r.batch + consumerRequests)
		extra.amount = extra.requests
	case seriesMessages:
		extra.requests = round((byRequestRate + byByteRate) / r.batch)
		extra.amount = round(byRequestRate + byByteRate)
		if withDeliveries {
			extra.debit = round(deliveries)
		}
	case seriesBytes:
		extra.requests = round((byRequestRate + byMessageRate) / r.batch)
		extra.amount = round((byRequestRate + byMessageRate) * r.size)
	case seriesDelivery:
		extra.requests = int64(math.Ceil(consumerRequests / 2))
		extra.amount = round(deliveries)
	}
	return extra
}

func round(f float64) int64 { return int64(math.Round(f)) }

// ratios describe the traffic of one block.
type ratios struct {
	batch      float64 // messages per push
	size       float64 // bytes per message
	deliveries float64 // per admitted message
	requests   float64 // pops and acks per delivery
}

// traffic is the sum of some seconds.
type traffic struct {
	pushes, messages, refused   int64 // at the message rate
	bytes, refusedForBytes      int64 // at the byte rate; the latter in messages
	delivered, consumerRequests int64
	throttled                   bool // the request rate has refused a push
}

func (t *traffic) add(other traffic) {
	t.pushes += other.pushes
	t.messages += other.messages
	t.refused += other.refused
	t.bytes += other.bytes
	t.refusedForBytes += other.refusedForBytes
	t.delivered += other.delivered
	t.consumerRequests += other.consumerRequests
	t.throttled = t.throttled || other.throttled
}

func (t *traffic) admitted() int64 { return t.messages - t.refused }

// ratios bounds the deliveries by the number of groups, because a group that works off a backlog receives far more than is
// pushed. Without evidence, it assumes that every group pops and acknowledges every push.
//
// Consumers that the request rate throttles fall behind and take larger batches, so the hour's unthrottled traffic stands in
// for theirs.
func (t *traffic) ratios(groups int, unthrottled *traffic) ratios {
	r := ratios{batch: 1, deliveries: float64(groups)}
	if t.pushes > 0 {
		r.batch = max(1, float64(t.messages)/float64(t.pushes))
	}
	r.size = float64(t.bytes) / float64(max(1, t.admitted()+t.refusedForBytes))
	r.requests = max(2/r.batch, t.requestsPerDelivery())
	evidence := t
	if t.throttled {
		evidence = unthrottled
	}
	if evidence.admitted() > 0 {
		r.deliveries = min(r.deliveries, float64(evidence.delivered)/float64(evidence.admitted()))
		r.requests = evidence.requestsPerDelivery()
	}
	return r
}

// requestsPerDelivery is at most a pop and an ack. Any further requests are polls that found nothing.
func (t *traffic) requestsPerDelivery() float64 {
	if t.delivered == 0 {
		return 0
	}
	return min(2, float64(t.consumerRequests)/float64(t.delivered))
}

func (h *hourSum) ratiosAt(second int64) ratios {
	if !h.ratiosKnown {
		h.computeRatios()
	}
	return h.ratios[second/blockSeconds]
}

func (h *hourSum) computeRatios() {
	var blocks [hourBlocks]traffic
	var whole, unthrottled traffic
	for i := range blocks {
		blocks[i] = h.traffic(i*blockSeconds, (i+1)*blockSeconds)
		whole.add(blocks[i])
		if !blocks[i].throttled && blocks[i].admitted() > 0 {
			unthrottled.add(blocks[i])
		}
	}
	groups := h.sizes.countGroups()
	for i := range blocks {
		var near traffic
		for _, block := range blocks[max(0, i-1):min(hourBlocks, i+2)] {
			near.add(block)
		}
		if near.admitted() <= 0 {
			near = whole
		}
		h.ratios[i] = near.ratios(groups, &unthrottled)
	}
	h.ratiosKnown = true
}

func (h *hourSum) traffic(from, to int) (t traffic) {
	for i := from; i < to; i++ {
		pushed, popped, refused := h.series[seriesMessages][i], h.series[seriesDelivery][i], h.series[seriesRefusedPushes][i]
		t.pushes += pushed.requests()
		t.messages += pushed.amount()
		t.refused += refused.amount()
		t.bytes += h.series[seriesBytes][i].amount()
		t.refusedForBytes += h.series[seriesRefusedForBytes][i].amount()
		t.throttled = t.throttled || refused.requests() > 0
		t.delivered += popped.amount()
		t.consumerRequests += popped.requests() + h.series[seriesRequests][i].amount()
	}
	return t
}

// countGroups returns how many consumer groups have polled.
func (h histograms) countGroups() (n int) {
	for i := range h {
		if id := h[i].id(); id >= sizeGroups && id < sizeGroups+groupIDs {
			n++
		}
	}
	return n
}
