package main

import (
	"path/filepath"
	"time"
)

const manyQueues = 500

// manyTenants measures a load that is spread over many quiet queues, as that of a hosted service is.
func (w *world) manyTenants() group {
	servers := &peerServers{dir: filepath.Join(filepath.Dir(w.data), "many-queues"), addrs: map[string]string{}}
	one := saturated
	one.randomLanes, one.untilAck = true, true
	spread := flow{producers: producers, lanes: 1, queues: manyQueues, consumers: manyQueues, query: "batch=100&wait=true&timeout=2000", untilAck: true}
	queues, chained := fresh("queues"), spread
	chained.query, chained.untilAck = withNext+spread.query, false // the response to an ack waits for messages
	theirs := peerLoad{Producers: producers, Batch: 1, Queues: manyQueues, Consumers: manyQueues, WarmUp: warmUp}
	paced, theirsPaced := spread, theirs
	paced.perSecond, theirsPaced.PerSecond = 500, 500
	tenants, jobs := newTenantLoad(w, time.Minute), newTenantLoad(w, time.Minute)
	jobs.unordered = true
	delivery := func(s []sample) float64 { return ms(s[0].delivery50) / ms(s[1].delivery50) }
	g := group{
		name: "tenants", finish: servers.stop, ownProfile: []string{"tenants-1000", "tenants-1000-next", "tenants-jobs", "paced-ordered", "paced-jobs"},
		cases: []kase{
			{"tenants-1", "push of 1, pop and ack through the gateway over TLS, one tenant", freshFlow(w.gatewayTLS, one)},
			{"tenants-1000", "the same for 1,000 tenants with a waiting consumer each", tenants.measure(0, loadOptions{})},
			{"tenants-jobs", "the same with job queues", jobs.measure(0, loadOptions{})},
			{"tenants-1000-next", "ordered queues, with acks that ask for the next batch", tenants.measure(0, loadOptions{askNext: true})},
			{"paced-ordered", "push to delivery at 300 messages a second over 1,000 tenants", tenants.measure(300, loadOptions{})},
			{"paced-jobs", "the same with job queues", jobs.measure(300, loadOptions{})},
			{"queues", "push of 1, pop and ack, 500 queues with a waiting consumer each, to the broker", w.broker.run(queues, spread)},
			{"queues-next", "the same with acks that ask for the next batch", w.broker.run(queues, chained)},
			{"queues-rabbitmq", "the same on RabbitMQ", servers.run("rabbitmq", theirs)},
			{"paced-queues", "push to ack on the 500 queues at 500 a second", w.broker.run(queues, paced)},
			{"paced-rabbitmq", "the same on RabbitMQ", servers.run("rabbitmq", theirsPaced)},
		},
		comparisons: []comparison{
			{"median time to delivery, jobs / ordered queues", []string{"paced-jobs", "paced-ordered"}, delivery, 0, 0},
			{"median time to delivery, 500 queues / RabbitMQ", []string{"paced-queues", "paced-rabbitmq"}, delivery, 0, 1.5},
		},
		ratios: []ratio{
			{"1,000 tenants / one", "tenants-1000", "tenants-1", 0, 0.6},
			{"1,000 tenants with jobs / with ordered queues", "tenants-jobs", "tenants-1000", 0, 0.85},
			{"1,000 tenants with the next batch / with pop and ack", "tenants-1000-next", "tenants-1000", 0, 0},
			{"500 queues / RabbitMQ", "queues", "queues-rabbitmq", 0, 1.5},
			{"500 queues with the next batch / RabbitMQ", "queues-next", "queues-rabbitmq", 0, 1.5},
		},
	}
	if w.against != "" {
		g.ratios = append(g.ratios, ratio{"the other program: jobs / ordered queues", "tenants-jobs-against", "tenants-1000-against", 0, 0})
		for _, name := range []string{"paced-ordered", "paced-jobs", "paced-queues"} {
			pair := []string{name, name + "-against"}
			g.comparisons = append(g.comparisons, comparison{name + ": median time to delivery / the other program's", pair, delivery, 0, 0})
		}
	}
	return g
}
