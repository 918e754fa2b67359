package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

// expect sends "METHOD /path [body]" under /api/v1 and checks the status and a part of the response.
func (c *cluster) expect(t *testing.T, request string, status int, part string, opts ...callOption) {
	t.Helper()
	f := append(strings.SplitN(request, " ", 3), "")
	if r := c.call(t, f[0], "/api/v1"+f[1], f[2], opts...); r.status != status || !strings.Contains(string(r.body), part) {
		t.Errorf("%s: %d %s, want %d with %q", request, r.status, r.body, status, part)
	}
}

func TestMisreadFiltersDestroyNothing(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{}`)
	c.push(t, items("q", "a", "t", 2))
	id := c.pop(t, "q", "batch=1").PartitionID
	c.expect(t, `POST /ack {"transaction_id":"t-0","PartitionID":"`+id+`","Status":"dlq","error":"bad \ud83d"}`, 200, `"dlq":true`)
	const seek = "POST /consumer-groups/__QUEUE_MODE__/queues/q/seek"
	for _, request := range []string{
		"DELETE /queues/q/clear?Partition=b", "DELETE /queues/q/clear?partition=", `DELETE /queues/q/clear {"partition":"b"}`,
		"DELETE /resources/queues/q?partition=b", "DELETE /consumer-groups/__QUEUE_MODE__?queue=r",
		"DELETE /dlq?queue=q&partition=", "DELETE /dlq?queue=q&limit", "DELETE /dlq?queue=q&to=0001-01-01T00:00:00Z",
		"DELETE /messages/" + id + "/t-0?group=g", "POST /messages/" + id + `/t-1/dlq {"group":"g"}`,
		seek + "?timestamp=2020-01-01", seek + ` {"ts":"2020-01-01"}`,
		seek + ` {"toEnd":true,"partition":"b"}`, seek + ` {"timestamp":""}`, seek + ` {"timestamp":null}`,
		`POST /dlq/redrive?dryRun=true {"queue":"q"}`, `POST /dlq/redrive {"queue":"q","filter":{"error":""}}`,
	} {
		c.expect(t, request, 400, "invalid_request")
	}
	c.expect(t, "GET /dlq?limit=5000", 200, "bad \uFFFD")
	c.expect(t, "GET /dlq?Limit=5000", 200, `"limit":1000`)
	c.expect(t, "GET /pop/queue/q", 200, `"t-1"`)
}

func TestNewGroupsStartWhereTheyAsk(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{}`)
	c.push(t, items("q", "a", "t", 1))
	for status, queries := range map[int][]string{
		200: {"From=1970-01-01", "From=2020-01-01T00:00:00+01:00", "From=0001-01-01T00:00:00Z", "Mode=all&batch=9007199254740991"},
		204: {"From=NOW", "Mode=NEW", "Mode=new_only"},
	} {
		for i, query := range queries {
			c.expect(t, fmt.Sprintf("GET /pop/queue/q?consumer_group=g%d-%d&subscription%s", status, i, query), status, "")
		}
	}
	c.expect(t, "GET /pop/queue/q?consumerGroup=lagging&subscriptionFrom=yesterday", 400, "subscriptionFrom")
	c.expect(t, "GET /pop/queue/q?consumerGroup=lagging&subscriptionMode=all", 200, "t-0")
	c.expect(t, "GET /consumer-groups/%6Cagging", 200, `"leaseActive":true`)
	c.expect(t, "DELETE /consumer-groups/lagging", 200, `"deletedPartitions":1`)
}

func TestPopAfterRetryTakesAllReadyPartitions(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{}`)
	for _, group := range []string{"", "g"} {
		queue, query := "q"+group, "subscriptionMode=all&consumerGroup="+group
		c.pop(t, queue, query)
		for _, partition := range []string{"a", "b", "c", "d"} {
			c.push(t, items(queue, partition, partition, 1))
		}
		c.ack(t, []m{ackOf(c.pop(t, queue, query).Messages[0], "retry")}, group)
		c.expect(t, "GET /pop/queue/"+queue+"?partitions=4&"+query, 200, `"partitionsClaimed":4`)
	}
}

func TestUpEncryptsAndPointsToItsGateway(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{}`)
	c.expect(t, `POST /configure {"queue":"q","options":{"EncryptionEnabled":true}}`, 200, "")
	c.push(t, items("q", "a", "t", 1))
	c.expect(t, "GET /messages", 200, `"isEncrypted":true`)
	toBroker := func(r *http.Request) { r.URL.Host = strings.TrimPrefix(c.proc.Credentials.BrokerURL, "http://") }
	c.expect(t, "GET /pop/queue/q", 400, c.proc.Credentials.GatewayURL+" with an API key", toBroker)
}
