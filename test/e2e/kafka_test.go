//go:build system

package e2e

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/testkit/stack"
)

const kafkaTokenSecret = "a secret of at least thirty-two bytes"

// TestKafka runs unmodified Kafka clients against one server. Each case has a cluster of its own.
func TestKafka(t *testing.T) {
	// Not parallel, because its subtests are: see stack.ReserveCore.
	env := []string{"QUEENGATE_GATEWAY_JWT_ISSUER=idp", "QUEENGATE_GATEWAY_JWT_SECRET=" + kafkaTokenSecret}
	s := start(t, stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}, Env: env})
	for name, test := range map[string]func(*kafkaCluster){
		"records":         kafkaRecordsComeBackUnchanged,
		"replays":         kafkaConsumersSkipReplaysForOtherGroups,
		"lag of replays":  kafkaReplaysForOtherGroupsAreNoLag,
		"idempotence":     kafkaRetriesAreStoredOnce,
		"offsets":         kafkaOffsets,
		"topics":          kafkaTopicAdministration,
		"cleanup policy":  kafkaCompactTopicsKeepEveryRecord,
		"policy and plan": kafkaPlansDoNotShortenCompactTopics,
		"rebalances":      kafkaRebalances,
		"static":          kafkaStaticMembers,
		"generations":     kafkaGenerationsFenceCommits,
		"login":           kafkaLogin,
		"paused":          kafkaLoginOutlastsAPause,
		"roles":           kafkaRoles,
		"rates":           kafkaRates,
		"pipelining":      kafkaNothingOvertakesARefusedRequest,
		"overdraft":       kafkaRequestsInFlightAreStoredInTime,
		"overdraft limit": kafkaPythonRetriesOnlyASingleRequestBeyondTheOverdraft,
		"unacked":         kafkaUnackedRecordsOutliveTheirProducer,
		"large":           kafkaLargeBatchesAreStoredWhole,
		"whole batch":     kafkaRefusedBatchesStoreNoPart,
		"large acks=0":    kafkaLargeUnackedBatchesAreStored,
		"expiry":          kafkaExpiriesAreReported,
		"idle":            kafkaIdleConsumersLeaveTheRequestRate,
		"versions":        kafkaRequestVersions,
		"topic ids":       kafkaFetchByTopicID,
		"details":         kafkaResponsesAreComplete,
		"truncation":      kafkaDeleteRecords,
		"limits":          kafkaHardLimits,
		"transactions":    kafkaTransactionsAreRefused,
		"repeats":         kafkaWritesCanBeRepeated,
		"retries":         kafkaJSSendsDuringARetry,
		"kcat":            kafkaWithKcat,
		"python":          kafkaWithPython,
		"kafkajs":         kafkaWithKafkaJS,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newKafkaCluster(t, s.newCluster(t, "")))
		})
	}
}

// offsetAt returns an offset of partition 0: its end for the timestamp -1, and its start for -2.
func (k *kafkaCluster) offsetAt(topic string, timestamp int64) int64 {
	k.Helper()
	return kafkaRequest[*kmsg.ListOffsetsResponse](k, k.client, &kmsg.ListOffsetsRequest{Topics: []kmsg.ListOffsetsRequestTopic{
		{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: timestamp}}},
	}}).Topics[0].Partitions[0].Offset
}
