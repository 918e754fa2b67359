package wl

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"

	"github.com/go-json-experiment/json"

	"github.com/queengate/queengate/test/reliability/hist"
)

// stream is the query of W9.
type stream struct {
	source, sink hist.Queue
	queryID      string
	partitionIDs sync.Map // by name, learned from pops
}

// streams is W9: two processors per partition compete to pop, read the state and commit a cycle. Some outlive their lease.
func streams() Workload {
	s := &stream{source: sourceQueue("W9", "w9-in"), sink: sinkQueue("W9", "w9-out")}
	w := Workload{Name: "W9", Queues: []hist.Queue{s.source, s.sink}, Prepare: s.register, final: s.readAll}
	w.Threads = append(w.Threads, w.trickle)
	for range 2 * len(s.source.Partitions) {
		w.Threads = append(w.Threads, func(ctx context.Context, a *Actor) {
			a.process(ctx, &s.source, 4, func(got hist.PopAnswer) { s.cycle(ctx, a, got) })
		})
	}
	return w
}

func (s *stream) register(ctx context.Context, stage *Stage) error {
	body := encode(map[string]string{"name": "w9", "source_queue": s.source.Name, "sink_queue": s.sink.Name, "config_hash": "sum"})
	response := do(ctx, stage.Nodes[0], http.MethodPost, "/streams/v1/queries", body, 0)
	var query struct {
		ID string `json:"query_id"`
	}
	if err := errors.Join(response.err, json.Unmarshal(response.body, &query)); err != nil {
		return fmt.Errorf("register the stream query: %w", err)
	}
	s.queryID = query.ID
	return nil
}

func (s *stream) state(ctx context.Context, a *Actor, at Node, partition, id string) (int64, hist.Kind) {
	args := hist.StateArgs{Queue: s.source.Name, Partition: partition}
	body := encode(map[string]string{"query_id": s.queryID, "partition_id": id})
	var answer hist.StateAnswer
	kind := a.call(ctx, at, hist.State, &args, http.MethodPost, "/streams/v1/state/get", body, 0, &answer, nil)
	return answer.Sum(), kind
}

// cycle adds a batch to the state. It is recorded as a transaction, so the rules for leases and atomicity apply to it.
func (s *stream) cycle(ctx context.Context, a *Actor, got hist.PopAnswer) {
	first := &got.Messages[0]
	s.partitionIDs.Store(first.Partition, first.PartitionID)
	sum, kind := s.state(ctx, a, a.anyone(), first.Partition, first.PartitionID)
	if kind != hist.OK {
		return
	}
	for i := range got.Messages {
		sum += got.Messages[i].Offset + 1
	}
	t := a.forward(got, workerGroup, &s.sink)
	body := encode(map[string]any{
		"query_id": s.queryID, "partition_id": first.PartitionID, "consumer_group": workerGroup, "release_lease": true,
		"state_ops":  []map[string]any{{"type": "upsert", "key": "sum", "value": sum}},
		"push_items": t.Pushes,
		"ack":        map[string]any{"leaseId": got.LeaseID, "status": "completed", "count": len(t.Acks)},
	})
	a.sometimesStall(ctx, &s.source)
	var answer hist.TransactionAnswer
	a.call(ctx, a.anyone(), hist.Transaction, &t, http.MethodPost, "/streams/v1/cycle", body, 0, &answer, func() bool { return !answer.Success })
}

func (s *stream) readAll(ctx context.Context, a *Actor, at Node) {
	for partition, id := range s.partitionIDs.Range {
		untilOK(ctx, func() hist.Kind {
			_, kind := s.state(ctx, a, at, partition.(string), id.(string))
			return kind
		})
	}
}
