package store

func init() {
	readers = append(readers, "EachGroupPartition", "EachLaggingPartition", "EachPartitionActivity", "EachPartitionSummary", "KafkaActivity")
}
