package wire

import "github.com/google/uuid"

// Riders are the key-value and timer operations of a transaction. Their results follow those of the pushes and acks.

// AppendRiderResults adds the results of t's riders to a response that AppendTransactionResults has just appended.
func AppendRiderResults(response []byte, t *Transaction, kv []KVResult, timers []TimerResult) []byte {
	w := kvWriter{response[:len(response)-len("]}")]}
	index := len(t.Pushes) + len(t.Acks)
	begin := func(kind string, i int) {
		w.open("", '{')
		w.number("index", int64(index))
		w.number("opIndex", int64(i))
		w.text("type", kind)
		index++
	}
	for i := range kv {
		begin("kv", i)
		w.result(&t.KV[i], &kv[i])
		w.close('}')
	}
	for i := range timers {
		begin("timer", i)
		w.b = timers[i].appendMembers(w.next(""))
		w.close('}')
	}
	return append(w.b, "]}"...)
}

// AppendPreconditionFailure appends the response to a transaction whose required operation t.KV[failed] was not applied.
func AppendPreconditionFailure(dst []byte, id uuid.UUID, t *Transaction, failed int, r *KVResult) []byte {
	w := kvWriter{appendFailure(append(dst, '{'), id, ReasonKVPrecondition)}
	w.text("error", "kv_precondition_failed")
	w.failure(len(t.Pushes)+len(t.Acks)+failed, r)
	return append(w.b, '}')
}
