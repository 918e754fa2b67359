package store

func init() {
	readers = append(readers, "EachGroupLane", "EachLaggingLane", "EachPartitionActivity", "EachPartitionSummary", "KafkaActivity")
}
