package clone

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/internal/protocol/movewire"
)

// A row that changes during an export is deleted by its key and written again.
func TestDeletedKeysAndEnvelopesFollowTheNewIDs(t *testing.T) {
	r, query, partition := New(), uuid.New(), uuid.New()
	for table, arrays := range map[string][]string{
		"queues":         {"{3}", `{"a \"b\", \\"}`, "{" + uuid.NewString() + "}", "{0}"},
		"log_partitions": {"{7}", "{p}", "{" + partition.String() + "}", "{3}"},
	} {
		data, err := json.Marshal(arrays)
		if err == nil {
			err = r.Index(&movewire.Chunk{Table: table, Data: data, Columns: []movewire.Column{{Name: "id"}, {Name: "name"}, {Name: "uid"}, {Name: "queue_id"}}})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	const key = `{"key":"\\x6b","partition_uid":%q,"query_id":%q}`
	envelope := append([]byte{1}, make([]byte, seal.Overhead)...)
	c := &movewire.Chunk{
		Table: "stream_state", Encoding: movewire.EncodingCopy, Deletes: []json.RawMessage{fmt.Appendf(nil, key, partition, query)},
		Columns: []movewire.Column{{Name: "partition_uid", Type: "uuid"}, {Name: "query_id", Type: "uuid"}, {Name: "key"}, {Name: "value"}},
		Data:    append(movewire.AppendCopyRow([]byte(movewire.CopyHeader), [][]byte{partition[:], query[:], []byte("k"), envelope}), movewire.CopyTrailer...),
	}
	var sent []movewire.Envelope
	if _, err := r.Rewrite(c, func(e []movewire.Envelope) error { sent = e; return nil }); err != nil {
		t.Fatal(err)
	}
	var newPartition, newQuery uuid.UUID
	movewire.EachCopyRow(c.Data, len(c.Columns), func(row [][]byte) { newPartition, newQuery = uuid.UUID(row[0]), uuid.UUID(row[1]) })
	if want := fmt.Sprintf(key, newPartition, newQuery); string(c.Deletes[0]) != want || newQuery == query || newPartition == partition {
		t.Errorf("the chunk deletes %s, want the new key %s", c.Deletes[0], want)
	}
	if len(sent) != 1 || sent[0].Queue != `a "b", \` || sent[0].Partition != 7 || uuid.UUID(sent[0].NewID[1:17]) != newQuery {
		t.Errorf("got the envelopes %+v", sent)
	}
}
