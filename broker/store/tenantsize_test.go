package store

func init() { readers = append(readers, "TenantHasRows", "QueueSetVersion") }
