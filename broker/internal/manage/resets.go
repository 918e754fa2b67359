package manage

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/queengate/queengate/wire"
)

const mergeAdvice = `send "mode": "merge" to keep omitted options`

// resetWarnings names every option that a configure changed only because it omitted options. Each option that was switched
// off gets its own warning. The others share one, which keeps the header short. absent is the mode of a request without one.
func resetWarnings(req wire.ConfigureRequest, absent wire.ConfigureMode, before, after wire.QueueOptions) (warnings []string) {
	requested := req.Apply(before, wire.DefaultOptions(), absent)
	req.Mode = wire.ConfigureMerge
	merged := req.Apply(before, wire.DefaultOptions(), absent)
	if requested == merged {
		return nil
	}
	effective := resetOptions(inEffect(merged), inEffect(requested), inEffect(after))
	reset := resetOptions(merged, requested, after)
	maps.Copy(reset, effective)
	var others []string
	for _, name := range slices.SortedFunc(maps.Keys(reset), inTableOrder) {
		if value := effective[name]; value == false || value == 0.0 {
			warnings = append(warnings, name+" is now off, because this request reset the options that it omitted; set it again, and "+mergeAdvice)
		} else {
			others = append(others, name)
		}
	}
	if len(others) > 0 {
		warnings = append(warnings, "this request reset the options that it omitted, which changed "+strings.Join(others, ", ")+"; "+mergeAdvice)
	}
	return warnings
}

// resetOptions returns the options of after that differ from merged. The plan's retention rules turn requested into after, so
// it leaves out an option that only they changed.
func resetOptions(merged, requested, after wire.QueueOptions) map[string]any {
	kept, asked, reset := optionsByName(merged), optionsByName(requested), optionsByName(after)
	maps.DeleteFunc(reset, func(name string, value any) bool { return value == kept[name] || asked[name] == kept[name] })
	return reset
}

// inEffect clears the retention periods while retention is off.
func inEffect(o wire.QueueOptions) wire.QueueOptions {
	if !o.RetentionEnabled {
		o.RetentionSeconds, o.CompletedRetentionSeconds = 0, 0
	}
	return o
}

// optionsByName returns every option in the table of package wire, as a bool, a float64 or a string.
func optionsByName(o wire.QueueOptions) (values map[string]any) {
	_ = json.Unmarshal(wire.AppendOptions(nil, o), &values) // it is always a valid object
	return values
}

// inTableOrder compares the names of two options by their positions in that table.
func inTableOrder(a, b string) int {
	table := string(wire.AppendOptions(nil, wire.QueueOptions{}))
	return strings.Index(table, `"`+a+`"`) - strings.Index(table, `"`+b+`"`)
}
