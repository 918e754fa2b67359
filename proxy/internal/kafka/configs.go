package kafka

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
)

const (
	cleanupPolicy   = "cleanup.policy"
	retentionMs     = "retention.ms"
	maxMessageBytes = "max.message.bytes"
)

// fixedConfigs are the topic settings that have only one value here. A request may state that value, or any value of a setting
// that is also in ignoredConfigs.
var fixedConfigs = map[string]string{
	"compression.type":       "producer",
	"message.timestamp.type": "CreateTime",
	"min.insync.replicas":    "1",
	"retention.bytes":        "-1",
}

// fixedTypes has the types of the fixedConfigs that are not strings.
var fixedTypes = map[string]kmsg.ConfigType{"min.insync.replicas": kmsg.ConfigTypeInt, "retention.bytes": kmsg.ConfigTypeLong}

// ignoredConfigs only tune Kafka's files, its replicas, or the compaction that no topic here has.
var ignoredConfigs = []string{
	"compression.type", "compression.gzip.level", "compression.lz4.level", "compression.zstd.level",
	"segment.bytes", "segment.index.bytes", "segment.jitter.ms", "segment.ms", "index.interval.bytes", "preallocate",
	"file.delete.delay.ms", "flush.messages", "flush.ms", "message.downconversion.enable", "message.format.version",
	"local.retention.bytes", "local.retention.ms", "remote.storage.enable", "remote.log.copy.disable", "remote.log.delete.on.disable",
	"min.insync.replicas", "unclean.leader.election.enable", "leader.replication.throttled.replicas", "follower.replication.throttled.replicas",
	"delete.retention.ms", "min.cleanable.dirty.ratio", "min.compaction.lag.ms", "max.compaction.lag.ms",
}

const noRemoval = "max.compaction.lag.ms is not supported: a topic with cleanup.policy=compact keeps its old values"

// promisesRemoval reports whether a setting would bound how long Kafka keeps the old values of a topic with a compact policy.
func promisesRemoval(name string, value *string) bool {
	return name == "max.compaction.lag.ms" && value != nil && *value != strconv.FormatInt(math.MaxInt64, 10)
}

// parsePolicy returns the stored form of a cleanup.policy.
func parsePolicy(list string) (string, error) {
	words := strings.Split(strings.ReplaceAll(list, " ", ""), ",")
	slices.Sort(words)
	switch policy := strings.Join(slices.Compact(words), ","); policy {
	case "delete":
		return "", nil
	case kafkawire.Compact, kafkawire.CompactDelete:
		return policy, nil
	}
	return "", fmt.Errorf("%s must be delete, compact or compact,delete", cleanupPolicy)
}

// applyConfig adds a topic setting to change. A nil value means the default.
func (c *conn) applyConfig(change *kafkawire.TopicChange, name string, value *string) error {
	fixed, known := fixedConfigs[name]
	switch {
	case slices.Contains(ignoredConfigs, name), name == maxMessageBytes && value == nil:
	case name == maxMessageBytes: // it counts the header of a batch, which the plan's limit does not
		limit := c.session.PayloadLimit()
		if n, err := strconv.ParseInt(*value, 10, 32); err != nil || n < 0 || n > limit+kafkawire.BatchHeaderBytes {
			return fmt.Errorf("%s must be a number of bytes up to the cluster's payload limit, %d", name, limit)
		}
	case name == cleanupPolicy:
		policy, err := parsePolicy(*cmp.Or(value, new("delete")))
		change.CleanupPolicy = &policy
		return err
	case name == retentionMs && value == nil:
		change.RetentionSeconds = new(0)
	case name == retentionMs:
		ms, err := strconv.ParseInt(*value, 10, 64)
		if err != nil || ms < -1 {
			return fmt.Errorf("%s must be -1 or a number of milliseconds", retentionMs)
		}
		if change.RetentionSeconds = new(0); ms >= 0 && ms <= math.MaxInt32*1000 { // more than 68 years means unlimited
			*change.RetentionSeconds = int(max(1, (ms+999)/1000))
		}
	case value == nil: // MirrorMaker resets every setting that its source has left at the default
	case !known:
		return fmt.Errorf("the topic setting %.100q is not supported", name)
	case *value != fixed:
		return fmt.Errorf("%s=%.100s is not supported: the only value is %s", name, *value, fixed)
	}
	return nil
}

func (c *conn) describeConfigs(req *kmsg.DescribeConfigsRequest) kmsg.Response {
	names := []string{}
	for _, resource := range req.Resources {
		names = append(names, resource.ResourceName)
	}
	topics, r := c.topics(names)
	resp := kmsg.NewPtrDescribeConfigsResponse()
	for _, resource := range req.Resources {
		out := kmsg.DescribeConfigsResponseResource{ResourceType: resource.ResourceType, ResourceName: resource.ResourceName}
		switch i := slices.IndexFunc(topics, func(t kafkawire.Topic) bool { return t.Name == resource.ResourceName }); {
		case r != nil:
			out.ErrorCode, out.ErrorMessage = r.topicError(), r.message()
		case resource.ResourceType != kmsg.ConfigResourceTypeTopic: // the node has no settings to show
		case c.denies(kafkawire.Topics, resource.ResourceName):
			out.ErrorCode = kerr.TopicAuthorizationFailed.Code
		case i < 0:
			out.ErrorCode = kerr.UnknownTopicOrPartition.Code
		default:
			out.Configs = slices.DeleteFunc(c.configsOf(topics[i]), func(config kmsg.DescribeConfigsResponseResourceConfig) bool {
				return len(resource.ConfigNames) > 0 && !slices.Contains(resource.ConfigNames, config.Name)
			})
		}
		resp.Resources = append(resp.Resources, out)
	}
	return resp
}

func (c *conn) configsOf(t kafkawire.Topic) (configs []kmsg.DescribeConfigsResponseResourceConfig) {
	for _, name := range slices.Sorted(maps.Keys(fixedConfigs)) {
		configs = append(configs, kmsg.DescribeConfigsResponseResourceConfig{
			Name: name, Value: new(fixedConfigs[name]), ReadOnly: true, IsDefault: true, Source: kmsg.ConfigSourceDefaultConfig,
			ConfigType: cmp.Or(fixedTypes[name], kmsg.ConfigTypeString),
		})
	}
	configs = append(configs, kmsg.DescribeConfigsResponseResourceConfig{
		Name: maxMessageBytes, Value: new(strconv.FormatInt(min(c.session.PayloadLimit(), math.MaxInt32), 10)),
		ReadOnly: true, IsDefault: true, Source: kmsg.ConfigSourceDefaultConfig, ConfigType: kmsg.ConfigTypeInt,
	})
	retention := kmsg.DescribeConfigsResponseResourceConfig{
		Name: retentionMs, Value: new("-1"), IsDefault: true, Source: kmsg.ConfigSourceDefaultConfig, ConfigType: kmsg.ConfigTypeLong,
	}
	if t.RetentionSeconds > 0 {
		retention.Value, retention.IsDefault = new(strconv.Itoa(t.RetentionSeconds)+"000"), false
		retention.Source = kmsg.ConfigSourceDynamicTopicConfig
	}
	policy := kmsg.DescribeConfigsResponseResourceConfig{
		Name: cleanupPolicy, Value: new("delete"), IsDefault: true, Source: kmsg.ConfigSourceDefaultConfig, ConfigType: kmsg.ConfigTypeList,
	}
	if t.CleanupPolicy != "" {
		policy.Value, policy.IsDefault, policy.Source = &t.CleanupPolicy, false, kmsg.ConfigSourceDynamicTopicConfig
	}
	return append(slices.Insert(configs, 0, policy), retention)
}

func (c *conn) alterConfigs(req *kmsg.IncrementalAlterConfigsRequest) kmsg.Response {
	resp := kmsg.NewPtrIncrementalAlterConfigsResponse()
	for _, resource := range req.Resources {
		out := kmsg.IncrementalAlterConfigsResponseResource{ResourceType: resource.ResourceType, ResourceName: resource.ResourceName}
		out.ErrorCode, out.ErrorMessage = c.alterConfig(resource, req.ValidateOnly)
		resp.Resources = append(resp.Resources, out)
	}
	return resp
}

// replaceConfigs serves AlterConfigs, which resets the settings that it does not name.
func (c *conn) replaceConfigs(req *kmsg.AlterConfigsRequest) kmsg.Response {
	resp := kmsg.NewPtrAlterConfigsResponse()
	for _, resource := range req.Resources {
		changes := []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: retentionMs, Op: kmsg.IncrementalAlterConfigOpDelete}, {Name: cleanupPolicy, Op: kmsg.IncrementalAlterConfigOpDelete},
		}
		for _, config := range resource.Configs {
			changes = append(changes, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: config.Name, Op: kmsg.IncrementalAlterConfigOpSet, Value: config.Value})
		}
		out := kmsg.AlterConfigsResponseResource{ResourceType: resource.ResourceType, ResourceName: resource.ResourceName}
		out.ErrorCode, out.ErrorMessage = c.alterConfig(kmsg.IncrementalAlterConfigsRequestResource{
			ResourceType: resource.ResourceType, ResourceName: resource.ResourceName, Configs: changes,
		}, req.ValidateOnly)
		resp.Resources = append(resp.Resources, out)
	}
	return resp
}

func (c *conn) alterConfig(resource kmsg.IncrementalAlterConfigsRequestResource, validateOnly bool) (code int16, message *string) {
	if resource.ResourceType != kmsg.ConfigResourceTypeTopic {
		return kerr.InvalidRequest.Code, new("only topics have settings")
	}
	change := kafkawire.TopicChange{Queue: resource.ResourceName, ValidateOnly: validateOnly}
	removes := false
	for _, config := range resource.Configs {
		if config.Op == kmsg.IncrementalAlterConfigOpDelete {
			config.Value = nil
		} else if config.Op != kmsg.IncrementalAlterConfigOpSet {
			return kerr.InvalidConfig.Code, new("settings can only be set or deleted")
		}
		if err := c.applyConfig(&change, config.Name, config.Value); err != nil {
			return kerr.InvalidConfig.Code, new(err.Error())
		}
		removes = removes || promisesRemoval(config.Name, config.Value)
	}
	policy := change.CleanupPolicy
	if removes && policy == nil {
		topics, r := c.topics([]string{change.Queue})
		if r != nil {
			return r.adminError(kerr.InvalidRequest), r.message()
		} else if len(topics) > 0 {
			policy = &topics[0].CleanupPolicy
		}
	}
	if removes && policy != nil && *policy != "" {
		return kerr.InvalidConfig.Code, new(noRemoval)
	}
	return c.changeTopic(kafkawire.AlterTopic, change, kerr.InvalidRequest, nil)
}
