package wire

import (
	"bytes"
	"slices"
	"strings"

	"github.com/google/uuid"
)

// CheckRequest looks for the headers and query parameters that a route ignores, and for a body if it takes none. It refuses
// those that would change which job runs, when or how often, and warns of the others. headers is the raw header block.
// Call it only for an authenticated request.
func (p *Parser) CheckRequest(r *Route, headers, query, body []byte) error {
	if r.Access == AccessPublic || r.Kafka() {
		return nil
	}
	err := p.checkRequest(r, headers, query, body)
	if err != nil && r.Op == OpTransaction {
		return asTransactionError(err)
	}
	if err != nil && r.Feature() == FeatureEphemeral {
		return asEphemeralError(err)
	}
	return err
}

func (p *Parser) checkRequest(r *Route, headers, query, body []byte) error {
	for line := range bytes.Lines(headers) {
		if first := lowerASCII(line[0]); first == 'i' || first == 'x' {
			name, value, _ := bytes.Cut(line, []byte{':'})
			if err := p.checkHeader(r, name, value, body); err != nil {
				return err
			}
		}
	}
	if len(query) > 0 {
		if err := p.checkQuery(r, query); err != nil {
			return err
		}
	}
	if specs[r.Op].body != "" || len(body) == 0 {
		return nil
	}
	if s := newScanner(body); s.absent() || s.emptyArray() || s.noBody() == nil {
		return nil
	}
	if r.Cost == CostDelivery {
		return Errorf(InvalidRequest, "a pop takes no body; send consumerGroup and its other options in the query")
	}
	p.Warn("the body is ignored; this route takes none")
	return nil
}

// jobRoutes are the routes that add, deliver or settle jobs, or set the rules for that.
var jobRoutes = []Op{
	OpPush, OpPop, OpPopPartition, OpPopDiscover, OpAck, OpAckBatch, OpExtend, OpTransaction, OpConfigure, OpTimers, OpPutSchedule,
	OpStreamCycle, OpStreamClaim, OpEphemeralPush, OpEphemeralPop, OpEphemeralAck,
}

// misplacedNames ask for something that only a body can, or the query of a pop.
var misplacedNames = slices.Concat(decisiveKeys, strings.Fields(delayNames), []string{"group", "error", "success", "priority"})

// misplaced reports whether a header or a query parameter that the route does not read would change the fate of a job.
func misplaced(r *Route, name, value []byte) bool {
	asks := len(value) > 0 && string(value) != "0"
	return asks && len(name) <= maxQuotedBytes && slices.Contains(jobRoutes, r.Op) && variantOf(misplacedNames, name) >= 0
}

// HeaderIdempotencyKey makes it safe to repeat the start of a redrive or the run of a schedule.
const HeaderIdempotencyKey = "Idempotency-Key"

// ParseIdempotencyKey returns uuid.Nil unless text is a UUID of version 7. A schedule's run needs the time that such a UUID holds.
func ParseIdempotencyKey(text []byte) uuid.UUID {
	if key := ParsePopID(text); key.Version() == 7 {
		return key
	}
	return uuid.Nil
}

// checkHeader looks only at headers that ask for some behaviour, because proxies and libraries add many others.
func (p *Parser) checkHeader(r *Route, name, value, body []byte) error {
	const optionFix = "options belong in the query or the body"
	is := func(header string) bool { return len(name) == len(header) && bytes.EqualFold(name, []byte(header)) }
	switch {
	case is(HeaderIdempotencyKey) && (r.Op == OpRedrive || r.Op == OpRunSchedule) && ParseIdempotencyKey(bytes.TrimSpace(value)) != uuid.Nil:
	case is(HeaderIdempotencyKey), is("X-Idempotency-Key"):
		fix := "to make a push safe to repeat, give each item a transactionId"
		if r.Op == OpEphemeralPush {
			fix = "an ephemeral queue stores every repeat of a push"
		}
		if pushesWithoutID(r.Op, body) {
			return Errorf(InvalidRequest, "%s", notSupported("header", name, fix))
		}
		p.ignored("header", name, fix)
	case is("X-Delay"):
		if misplaced(r, []byte("delay"), bytes.TrimSpace(value)) {
			return Errorf(InvalidRequest, "%s", notSupported("header", name, delayFix))
		}
	case is(HeaderPopID):
		if ParsePopID(bytes.TrimSpace(value)) == uuid.Nil {
			return Errorf(InvalidRequest, "the header %s must be a random UUID", HeaderPopID)
		}
		if !slices.Contains(leasingOps, r.Op) {
			p.ignored("header", name, "it applies only to pops of durable queues")
		}
	case is("X-HTTP-Method-Override"):
		p.ignored("header", name, "send the request with that method")
	case is(HeaderRequestID), is(HeaderActCluster), is(HeaderTenant):
	case len(name) > len(HeaderPrefix) && bytes.EqualFold(name[:len(HeaderPrefix)], []byte(HeaderPrefix)):
		option := bytes.ReplaceAll(name[len(HeaderPrefix):], []byte{'-'}, []byte{'_'})
		if misplaced(r, option, bytes.TrimSpace(value)) {
			return Errorf(InvalidRequest, "%s", notSupported("header", name, optionFix))
		}
		p.ignored("header", name, optionFix)
	}
	return nil
}

// pushesWithoutID reports whether a request has an item that a repeat would store again. A timer always has an id. A malformed
// body is left to the route's own scan, which refuses it.
func pushesWithoutID(op Op, body []byte) bool {
	var pushes []TransactionPush
	switch op {
	case OpPush:
		found := false
		err := ScanPush(body, func(_ int, item PushItem) error {
			found = found || len(item.TransactionID) == 0
			return nil
		})
		return found && err == nil
	case OpEphemeralPush:
		_, err := ScanEphemeralPush(body)
		return err == nil
	case OpTransaction:
		transaction, _ := ScanTransaction(body)
		pushes = transaction.Pushes
	case OpStreamCycle:
		cycle, _ := noWarnings.ScanCycle(body)
		pushes = cycle.Pushes
	}
	return slices.ContainsFunc(pushes, func(push TransactionPush) bool { return len(push.TransactionID) == 0 })
}

const queryParameter = "query parameter"

// queryNames has the names of each route's query parameters. queryGuards has a guard for each route that can pop.
var queryNames, queryGuards = func() (names [len(specs)][]string, guards [len(specs)]*guard) {
	for op := range specs {
		for _, param := range specs[op].query {
			names[op] = append(names[op], param.name)
		}
		if slices.Contains(names[op], "batch") {
			guards[op] = newGuard(names[op])
		}
	}
	return names, guards
}()

// quietParameters has the parameters that Queen's clients add to correct requests, and that need no reading.
var quietParameters = map[Op][]string{
	OpPop:          {"frames", "namespace", "task"},
	OpPopPartition: {"frames", "namespace", "task"},
	OpPopDiscover:  {"frames"},
	OpListQueues:   {"stats"},
	OpStatusQueue:  {"includePartitions"},
}

// checkQuery matches keys as scanQuery does. It leaves malformed input to that function, which refuses it.
func (p *Parser) checkQuery(r *Route, query []byte) error {
	known := queryNames[r.Op]
	var given seen
	var group, consumerGroup []byte
	hasUnknown, asksNext, skipsBacklog := false, false, false
	for pair := range bytes.SplitSeq(query, []byte{'&'}) {
		if len(pair) == 0 {
			continue
		}
		i, _, value := matchParameter(known, pair)
		if i < 0 {
			hasUnknown = true
			continue
		}
		if given&(1<<i) != 0 {
			p.Warn("another spelling of the query parameter " + known[i] + " is ignored")
		}
		given |= 1 << i
		switch known[i] {
		case "next":
			asksNext = true
		case "batch":
			if string(value) == "0" || bytes.HasPrefix(value, []byte{'-'}) {
				p.Warn("a batch below 1 is read as 1")
			}
		case "group":
			group = value
		case "consumerGroup":
			consumerGroup = value
		case "subscriptionMode":
			skipsBacklog = skipsBacklog || len(value) >= len("new") && bytes.EqualFold(value[:len("new")], []byte("new"))
		case "subscriptionFrom":
			skipsBacklog = skipsBacklog || len(value) > 0
		}
	}
	ignoresQuery := given != 0 && known[0] == "next" && !asksNext
	switch {
	case ignoresQuery && len(consumerGroup) > 0:
		return Errorf(InvalidRequest, "consumerGroup in the query needs next=true; the group of an ack belongs in the body")
	case ignoresQuery:
		p.Warn("the query is ignored without next=true")
	case skipsBacklog && (len(consumerGroup) == 0 || string(consumerGroup) == QueueModeGroup):
		p.Warn("subscriptionMode or subscriptionFrom is ignored without a consumerGroup; the default group reads the whole backlog")
	case r.Op == OpQueueDepth && len(group) > 0 && len(consumerGroup) > 0 && !bytes.Equal(unescapeQuery(group), unescapeQuery(consumerGroup)):
		p.ignored(queryParameter, []byte("consumerGroup"), "group names another group")
	}
	if hasUnknown {
		return p.checkUnknownParameters(r, query, given)
	}
	return nil
}

// checkUnknownParameters refuses or warns of each unknown parameter. given has the known ones of the query.
func (p *Parser) checkUnknownParameters(r *Route, query []byte, given seen) error {
	known := queryNames[r.Op]
	for pair := range bytes.SplitSeq(query, []byte{'&'}) {
		i, key, value := matchParameter(known, pair)
		if len(pair) == 0 || i >= 0 || variantOf(quietParameters[r.Op], key) >= 0 {
			continue
		}
		matched := queryGuards[r.Op].match(key)
		if len(value) > 0 && matched.refuses(value, given) {
			return Errorf(InvalidRequest, "%s", notSupported(queryParameter, key, matched.fix))
		}
		if matched == nil && specs[r.Op].body != "" && misplaced(r, key, value) {
			return Errorf(InvalidRequest, "%s", notSupported(queryParameter, key, "options of this route belong in the body"))
		}
		p.unknown(queryParameter, key, known)
	}
	return nil
}

// matchParameter splits one pair of a query, and returns the index of its key among the known ones, or -1.
func matchParameter(known []string, pair []byte) (index int, key, value []byte) {
	key, value, _ = bytes.Cut(pair, []byte{'='})
	if index = indexOf(known, key); index >= 0 {
		return index, key, value
	}
	key = unescapeQuery(key)
	index = variantOf(known, key)
	if index >= 0 && known[index] == "next" && string(key) != "next" { // ParseNextPop takes no variant
		index = -1
	}
	return index, key, value
}

// unescapeQuery is decodeQuery that leaves invalid escapes in place, and does not copy a text without escapes.
func unescapeQuery(raw []byte) []byte {
	if !bytes.ContainsAny(raw, "%+") {
		return raw
	}
	text, _ := decodeQuery(raw)
	return []byte(text)
}
