package contract

import "github.com/google/uuid"

func (d *document) talkTimers(tenant uuid.UUID) {
	ops := []m{{"op": "schedule", "queue": "q", "timerKey": "k", "delayMs": 3_600_000, "txn": "t", "payload": "MQ==", "headers": m{"a": "b"}}}
	d.ask(tenant, "POST", "/api/v1/timers", m{"operations": ops}, 200)
	d.ask(tenant, "POST", "/api/v1/transaction", m{"operations": []m{}, "timers": ops}, 200)
	for range 2 { // pending, then absent
		d.ask(tenant, "GET", "/api/v1/timers/q", nil, 200)
		d.ask(tenant, "GET", "/api/v1/timers/q?mode=count&prefix=k", nil, 200)
		d.ask(tenant, "GET", "/api/v1/timers/q/k", nil, 200)
		d.ask(tenant, "DELETE", "/api/v1/timers/q/k", nil, 200)
	}
}
