package manifest

import (
	"cmp"
	"encoding/json"
	"errors"
	"math"
	"reflect"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/cmd/queenctl/internal/limittext"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

// queueOption is an option of /configure. Those that have no effect, such as ttl, are not accepted.
type queueOption struct {
	name     string
	sdkField string        // of client.QueueOptions
	unit     time.Duration // of a duration's number in the API
}

var queueOptions = []queueOption{
	{"namespace", "Namespace", 0},
	{"task", "Task", 0},
	{"unordered", "Unordered", 0},
	{"maxBatch", "MaxBatch", 0},
	{"maxLeases", "MaxLeases", 0},
	{"rateLimit", "RateLimit", 0},
	{"leaseTime", "LeaseTime", time.Second},
	{"retryLimit", "RetryLimit", 0},
	{"retryBackoffMs", "RetryBackoff", time.Millisecond},
	{"retryBackoffMaxMs", "RetryBackoffMax", time.Millisecond},
	{"maxDeliveries", "MaxDeliveries", 0},
	{"deadLetterQueue", "DeadLetterQueue", 0},
	{"delayedProcessing", "DelayedProcessing", time.Second},
	{"windowBuffer", "WindowBuffer", time.Second},
	{"minPopWaitTime", "MinPopWaitTime", time.Millisecond},
	{"dedupWindowSeconds", "DedupWindow", time.Second},
	{"encryptionEnabled", "EncryptionEnabled", 0},
	{"retentionSeconds", "Retention", time.Second},
	{"completedRetentionSeconds", "CompletedRetention", time.Second},
	{"maxWaitTimeSeconds", "MaxWaitTime", time.Second},
	{"retentionSinkHold", "RetentionSinkHold", 0},
	{"retentionSinkHoldMaxSeconds", "RetentionSinkHoldMax", time.Second},
}

var queueKind = func() *kind {
	k := &kind{name: "queue", id: field{"name", readName}}
	for _, o := range queueOptions {
		k.fields = append(k.fields, field{o.name, o.read})
	}
	k.fields = append(k.fields, field{"retentionEnabled", readBool}) // see dropRetentionSwitch
	return k
}()

// duration has a unit in a file, and is a bare number in JSON.
type duration struct {
	count int64
	unit  time.Duration
}

func (d duration) value() time.Duration         { return time.Duration(d.count) * d.unit }
func (d duration) String() string               { return parse.FormatDuration(d.value()) }
func (d duration) MarshalJSON() ([]byte, error) { return json.Marshal(d.count) }
func (d duration) MarshalYAML() (any, error) {
	return &yaml.Node{Kind: yaml.ScalarNode, Value: d.String()}, nil
}

// optionFields has the index of each option in wire.QueueOptions, whose fields have the API's names, apart from case.
var optionFields = func() map[string][]int {
	indexes := map[string][]int{}
	for _, o := range queueOptions {
		f, _ := reflect.TypeFor[wire.QueueOptions]().FieldByNameFunc(func(name string) bool { return strings.EqualFold(name, o.name) })
		indexes[o.name] = f.Index
	}
	return indexes
}()

// of returns the option's value.
func (o queueOption) of(options wire.QueueOptions) any {
	v := reflect.ValueOf(options).FieldByIndex(optionFields[o.name])
	if o.unit != 0 {
		return duration{v.Int(), o.unit}
	}
	return v.Interface()
}

func (o queueOption) read(n *yaml.Node) (any, error) {
	read := readString
	switch o.of(wire.QueueOptions{}).(type) {
	case bool:
		read = readBool
	case int:
		read = readCount
	case duration:
		read = scalar(o.parseDuration)
	}
	if _, isText := o.of(wire.QueueOptions{}).(string); isText && n.Tag == "!!null" {
		return nil, errors.New(`has no value: write "" for none`)
	}
	value, err := read(n)
	if limit, ok := value.(string); ok && err == nil && o.name == "rateLimit" {
		return parse.RateLimit(limit)
	}
	if err == nil {
		_, err = scanOptions(values{o.name: value})
	}
	return value, err
}

func (o queueOption) parseDuration(text string) (duration, error) {
	read := parse.Seconds
	if o.unit == time.Millisecond {
		read = parse.Milliseconds
	}
	count, err := read(text)
	return duration{count, o.unit}, err
}

// scanOptions reads options with the broker's own parser.
func scanOptions(options values) (wire.ConfigureRequest, error) {
	if keep, given := options["deadLetterQueue"]; given {
		options = options.with(values{"dlqAfterMaxRetries": keep}) // as the SDK does
	}
	if number(options["retentionSeconds"]) > 0 || number(options["completedRetentionSeconds"]) > 0 {
		options = options.with(values{"retentionEnabled": true}) // likewise
	}
	body, err := encodeJSON(values{"queue": "q", "options": options})
	if err != nil {
		return wire.ConfigureRequest{}, err
	}
	request, err := wire.ScanConfigure(body)
	return request, detail(err)
}

func queueValues(options wire.QueueOptions) values {
	options.DeadLetterQueue = keepsDeadLetters(options)
	v := values{}
	for _, o := range queueOptions {
		v[o.name] = o.of(options)
	}
	return v
}

// pushedLeaseTime is the lease, in seconds, of a queue that a push creates.
const pushedLeaseTime = 60

// queueDefaults returns the options of a queue that a push creates under these terms, as the routine queen.provision does.
// The plan's retention ceiling is no default if the plan refuses such a push. A Kafka topic's cleanup policy overrides the plan.
func queueDefaults(name string, unordered bool, cleanupPolicy string, t terms) wire.QueueOptions {
	o := wire.DefaultOptions()
	o.LeaseTime = pushedLeaseTime
	if parts := strings.Split(name, "."); len(parts) > 1 {
		o.Namespace, o.Task = parts[0], parts[1]
	}
	if unordered {
		o.MaxBatch = 1
	}
	most := min(*cmp.Or(t.limit("max_retention_seconds", "retention"), new(math.Inf(1))), math.MaxInt32)
	if t.unbounded == "ceiling" && cleanupPolicy != "compact" && t.limit("max_retention_seconds", "retention") != nil {
		o.RetentionSeconds = int(most)
	}
	if cleanupPolicy == "" {
		o.CompletedRetentionSeconds = int(min(*cmp.Or(t.limits[limittext.DefaultRetention], new(0.0)), most))
	}
	o.RetentionEnabled = o.RetentionSeconds > 0 || o.CompletedRetentionSeconds > 0
	return o
}

// dropRetentionSwitch replaces retentionEnabled, which exports had until 0.10.0, with its effect on the periods.
func dropRetentionSwitch(v values) {
	if v["retentionEnabled"] == false {
		v["retentionSeconds"] = duration{0, time.Second}
		v["completedRetentionSeconds"] = duration{0, time.Second}
	}
	delete(v, "retentionEnabled")
}

// InEffect returns a queue's options with 0 for the retention periods that are stored but switched off.
func InEffect(o wire.QueueOptions) wire.QueueOptions {
	if !o.RetentionEnabled {
		o.RetentionSeconds, o.CompletedRetentionSeconds = 0, 0
	}
	return o
}

func keepsDeadLetters(o wire.QueueOptions) bool { return o.DeadLetterQueue || o.DLQAfterMaxRetries }

func sdkOptions(v values) (options client.QueueOptions) {
	for _, o := range queueOptions {
		value, given := v[o.name]
		if !given {
			continue
		}
		if d, ok := value.(duration); ok {
			value = d.value()
		}
		pointer := reflect.ValueOf(&options).Elem().FieldByName(o.sdkField)
		pointer.Set(reflect.New(pointer.Type().Elem()))
		pointer.Elem().Set(reflect.ValueOf(value).Convert(pointer.Type().Elem()))
	}
	return options
}
