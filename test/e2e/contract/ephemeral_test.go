package contract

import "github.com/google/uuid"

// talkEphemeral checks a successful call of every ephemeral route against the document.
func (d *document) talkEphemeral(tenant uuid.UUID) {
	const base = "/api/v1/ephemeral/"
	d.ask(tenant, "POST", base+"configure", m{"queue": "q", "options": m{"policy": "dropOldest", "windowBuffer": m{"ms": 5}}}, 201)
	d.ask(tenant, "POST", base+"push", m{"queue": "q", "partition": "p", "messages": []m{{"payload": 1}, {"payload": nil}}}, 201)
	popped := d.ask(tenant, "GET", base+"pop?queue=q&group=g&batch=2", nil, 200)
	id := list(popped["messages"])[0].(m)["id"]
	d.ask(tenant, "POST", base+"ack", m{"queue": "q", "group": "g", "acks": []m{{"id": id, "status": "retry"}}}, 200)
	d.ask(tenant, "GET", base+"queues", nil, 200)
	d.ask(tenant, "GET", base+"queues/q/depth", nil, 200)
	d.ask(tenant, "POST", base+"reset", m{"queue": "q"}, 200)
	d.ask(tenant, "DELETE", base+"queue/q", nil, 200)
}
