package wire

import "bytes"

// firstKafkaOp is the Op of the first Kafka route. The others follow in the order of the table; their values are not API.
const firstKafkaOp Op = 224

// kafkaRoutes holds, by path, the requests that a gateway makes for Kafka clients (docs/design/kafka-producers.md).
var kafkaRoutes = map[string]*Route{}

func init() {
	add := func(name string, class Class, cost Cost, access Access, flow Flow, audit string) {
		op := firstKafkaOp + Op(len(kafkaRoutes))
		r := Route{"POST", "/kafka/v1/" + name, op, class, cost, access, true, ByQueue, ""}
		kafkaRoutes[r.Pattern] = &r
		specs[op], routeNames[op], actionOf[op] = routeSpec{Route: r, flow: flow}, r.Method+" "+r.Pattern, audit
	}
	add("login", ClassAnyRole, CostRequest, AccessReadOnly, FlowRead, "")
	add("topics", ClassAnyRole, CostRequest, AccessReadOnly, FlowRead, "")
	add("find-coordinator", ClassAnyRole, CostRequest, AccessReadOnly, FlowRead, "")
	add("init-producer-id", ClassProduce, CostRequest, AccessWriteOnly, FlowRead, "")
	add("auto-create-topic", ClassProduce, CostConfigure, AccessWriteOnly, FlowPush, "")
	add("produce", ClassProduce, CostMessages, AccessWriteOnly, FlowPush, "")
	add("fetch", ClassConsume, CostRequest, AccessReadOnly, FlowOut, "")
	add("join-group", ClassConsume, CostRequest, AccessReadWrite, FlowOut, "")
	add("sync-group", ClassConsume, CostRequest, AccessReadWrite, FlowOut, "")
	add("heartbeat", ClassConsume, CostSettle, AccessReadWrite, FlowOut, "")
	add("leave-group", ClassConsume, CostSettle, AccessReadWrite, FlowOut, "")
	add("offset-commit", ClassConsume, CostSettle, AccessReadWrite, FlowOut, "")
	add("list-offsets", ClassConsumeOrRead, CostRequest, AccessReadOnly, FlowRead, "")
	add("offset-fetch", ClassConsumeOrRead, CostRequest, AccessReadOnly, FlowRead, "")
	add("list-groups", ClassConsumeOrRead, CostRequest, AccessReadOnly, FlowRead, "")
	add("describe-groups", ClassConsumeOrRead, CostRequest, AccessReadOnly, FlowRead, "")
	add("create-topic", ClassQueueAdmin, CostConfigure, AccessReadWrite, FlowWrite, "queue_configured")
	add("alter-topic", ClassQueueAdmin, CostConfigure, AccessReadWrite, FlowWrite, "queue_configured")
	add("delete-group", ClassQueueAdmin, CostRequest, AccessAdmin, FlowRemove, "group_deleted")
	add("delete-offsets", ClassQueueAdmin, CostRequest, AccessAdmin, FlowRemove, "group_offsets_deleted")
	add("delete-records", ClassQueueAdmin, CostRequest, AccessAdmin, FlowRemove, "queue_records_deleted")
	add("group-topics", ClassConsume, CostSettle, AccessReadOnly, FlowRead, "")
	add("epoch-ends", ClassConsumeOrRead, CostRequest, AccessReadOnly, FlowRead, "")
	add("check-sequences", ClassProduce, CostRequest, AccessWriteOnly, FlowRead, "")
}

// KafkaRoute returns the route with the given path that gateways use for Kafka clients, or nil. Such routes are not in
// Routes: no HTTP client can reach them, and their bodies are not API.
func KafkaRoute(path string) *Route { return kafkaRoutes[path] }

// Kafka reports whether the route is one of those that KafkaRoute returns.
func (r *Route) Kafka() bool { return r.Op >= firstKafkaOp }

const kafkaMember = `,"kafka":`

// SplitRecord is SplitContent that also returns the "kafka" member, which only messages of Kafka producers have.
func SplitRecord(content []byte) (payload, headers, kafka []byte) {
	s := scanner{b: content}
	if !bytes.HasSuffix(content, []byte("}")) || s.ignore(0) != nil {
		return content, nil, nil
	}
	payload = content[:s.i]
	if bytes.HasPrefix(content[s.i:], []byte(headersMember)) {
		s.i += len(headersMember)
		headers, _ = s.skip(0) // it was validated before it was stored
	}
	if rest, ok := bytes.CutPrefix(content[s.i:], []byte(kafkaMember)); ok {
		kafka = rest
	}
	return payload, headers, kafka
}

// ValidPayload reports whether a push would accept text as a payload and store it unchanged.
func ValidPayload(text []byte) bool {
	if len(text) == 0 || bytes.IndexByte([]byte(`{["-0123456789tfn`), text[0]) < 0 {
		return false
	}
	s := scanner{b: text}
	_, err := s.skip(3) // the depth of a payload in a push
	return err == nil && s.i == len(text)
}

// ValidHeader reports whether a push would accept a header of this name as the count-th of a message, in an object of size
// bytes.
func ValidHeader(name string, count, size int) bool {
	return validHeaderName(name) && count <= maxHeaders && size <= maxHeadersBytes
}
