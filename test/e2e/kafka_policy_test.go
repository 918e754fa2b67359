//go:build system

package e2e

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// alter changes a topic's settings, which are names and values in turn. An empty value resets its setting.
func (k *kafkaCluster) alter(topic string, configs ...string) int16 {
	k.Helper()
	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}
	for pair := range slices.Chunk(configs, 2) {
		config := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: pair[0], Value: &pair[1]}
		if pair[1] == "" {
			config.Op = kmsg.IncrementalAlterConfigOpDelete
		}
		resource.Configs = append(resource.Configs, config)
	}
	req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{resource}}
	return kafkaRequest[*kmsg.IncrementalAlterConfigsResponse](k, k.client, req).Resources[0].ErrorCode
}

// wantRules checks a topic's policy, and the seconds after which the janitor deletes its records; 0 means never.
func (k *kafkaCluster) wantRules(topic, policy string, seconds int) {
	k.Helper()
	var got int
	k.ok(k.c.db.QueryRow(k.ctx, `SELECT coalesce(extract(epoch FROM least(firm, soft)), 0)::integer FROM queen.retention_rules
		WHERE queue = $1 AND tenant_id = (SELECT broker_tenant_uuid FROM queengate.clusters WHERE slug = $2)`, topic, k.c.slug).Scan(&got))
	if described := k.setting(topic, "cleanup.policy"); described != policy || got != seconds {
		k.Fatalf("%s has the policy %s and expires after %d s, want %s and %d s", topic, described, got, policy, seconds)
	}
}

func kafkaCompactTopicsKeepEveryRecord(k *kafkaCluster) {
	k.c.override(k.T, `{"default_completed_retention_seconds":600}`)
	k.c.settle(k.T)
	k.wantCode("create", k.tryCreate(k.client, "table", 2, "cleanup.policy", "compact", "retention.ms", "5000"), nil)
	k.wantCode("create", k.tryCreate(k.client, "windows", 1, "cleanup.policy", "delete,compact"), nil)
	k.create("plain", 1)
	k.wantRules("table", "compact", 0)
	k.wantRules("windows", "compact,delete", 0)
	k.wantRules("plain", "delete", 600)
	if got := k.setting("table", "retention.ms"); got != "5000" {
		k.Errorf("retention.ms is %s", got)
	}

	const lag = "max.compaction.lag.ms"
	k.wantCode("a removal in a new topic", k.tryCreate(k.client, "c", 1, lag, "1000", "cleanup.policy", "compact"), kerr.InvalidConfig)
	k.wantCode("a removal", k.alter("table", lag, "1000"), kerr.InvalidConfig)
	k.wantCode("its default", k.alter("table", lag, "9223372036854775807"), nil)
	k.wantCode("the setting where it means nothing", k.alter("plain", lag, "1000"), nil)
	k.wantCode("the reset of an unknown setting", k.alter("table", "message.timestamp.after.max.ms", ""), nil)
	k.wantRules("table", "compact", 0)

	configure := func(status int, options m) adminReply {
		return k.c.asOperator(k.T).with(key(k.c.full)).want(status, "POST /api/v1/configure", m{"queue": "table", "options": options})
	}
	configure(409, m{"maxWaitTimeSeconds": 60})
	configure(409, m{"retentionEnabled": true, "retentionSeconds": 60})
	configure(409, m{"retentionEnabled": true, "completedRetentionSeconds": 60})
	configure(200, m{"leaseTime": 10, "retentionSeconds": 5}).has(`{"options":{"cleanupPolicy":"compact"}}`)
	k.wantRules("table", "compact", 0)

	k.wantCode("add delete", k.alter("table", "cleanup.policy", "compact,delete"), nil)
	k.wantRules("table", "compact,delete", 5)
	k.wantCode("make a topic compact", k.alter("plain", "cleanup.policy", "compact"), nil)
	k.wantRules("plain", "compact", 0)
	replaced := kafkaRequest[*kmsg.AlterConfigsResponse](k, k.client, &kmsg.AlterConfigsRequest{
		Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "plain"}},
	})
	k.wantCode("replace all settings", replaced.Resources[0].ErrorCode, nil)
	k.wantRules("plain", "delete", 0)
}

func kafkaPlansDoNotShortenCompactTopics(k *kafkaCluster) {
	k.wantCode("create", k.tryCreate(k.client, "table", 1, "cleanup.policy", "compact"), nil)
	k.c.override(k.T, `{"max_retention_seconds":60}`)
	for _, unbounded := range []string{"refuse", "ceiling"} {
		k.c.asOperator(k.T).want(200, "PATCH /clusters/"+k.c.slug, m{"unbounded_retention": unbounded})
		k.c.settle(k.T)
		k.wantCode(unbounded, k.tryCreate(k.client, "new", 1, "cleanup.policy", "compact", "retention.ms", "1000"), kerr.PolicyViolation)
		k.wantCode("alter", k.alter("table", "cleanup.policy", "compact", "retention.ms", "-1"), nil)
		k.c.asOperator(k.T).with(key(k.c.full)).want(200, "POST /api/v1/configure", m{"queue": "table", "options": m{"leaseTime": 10}})
		k.wantRules("table", "compact", 0)
	}
	k.wantCode("create", k.tryCreate(k.client, "windows", 1, "cleanup.policy", "compact,delete"), nil)
	k.wantRules("windows", "compact,delete", 60)
	k.wantCode("drop delete", k.alter("windows", "cleanup.policy", "compact"), kerr.PolicyViolation)
}
