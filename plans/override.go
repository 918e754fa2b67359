package plans

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
)

// Overrides are one cluster's differences from its plan, by column name. nil is unlimited, and an absent name follows the
// plan.
type Overrides map[string]*float64

// ParseOverrides parses overrides as stored in the database. Unknown names and invalid values are dropped, so the plan's
// value applies. The only error is input that is not a JSON object.
func ParseOverrides(raw []byte) (Overrides, error) {
	var doc map[string]any
	if err := json.Unmarshal(raw, &doc); err != nil {
		return nil, fmt.Errorf("parse overrides: %w", err)
	}
	var o Overrides
	for name, value := range doc {
		_, isRate := rateFields[name]
		_, isAmount := amountFields[name]
		if !isRate && !isAmount {
			continue
		}
		var limit *float64
		if value != nil {
			n, ok := value.(float64)
			if !ok || n < 0 || isRate && n > maxRate || isAmount && (n > maxAmount || n != math.Trunc(n)) {
				continue
			}
			limit = &n
		}
		if o == nil {
			o = make(Overrides, len(doc))
		}
		o[name] = limit
	}
	return o, nil
}

// ParseModes reads modes by limit name as the database holds them. Unknown names and modes are left out: such a limit
// is enforced.
func ParseModes(raw []byte) (map[string]Mode, error) {
	var doc map[string]any
	if err := json.Unmarshal(raw, &doc); err != nil {
		return nil, fmt.Errorf("parse modes: %w", err)
	}
	var modes map[string]Mode
	for name, value := range doc {
		var m Mode
		switch value {
		case "enforce":
			m = Enforce
		case "shadow":
			m = Shadow
		case "off":
			m = Off
		default:
			continue
		}
		if _, ok := Define(name); !ok {
			continue
		}
		if modes == nil {
			modes = make(map[string]Mode, len(doc))
		}
		modes[name] = m
	}
	return modes, nil
}

// Merge returns a cluster's effective limits: the plan with the overrides on top, every rate with its burst, and the
// cluster's modes over the plan's. The result may share pointers and maps with its arguments; none is changed.
func Merge(plan Limits, o Overrides, modes map[string]Mode) Limits {
	l := plan
	for name, limit := range o {
		if field, ok := rateFields[name]; ok {
			*field(&l) = limit
		} else if field, ok := amountFields[name]; ok {
			if limit == nil {
				*field(&l) = nil
			} else {
				*field(&l) = new(int64(*limit))
			}
		}
	}
	l.fillBursts()
	if len(modes) > 0 {
		if len(plan.Modes) == 0 {
			l.Modes = modes
		} else {
			l.Modes = maps.Clone(plan.Modes)
			maps.Copy(l.Modes, modes)
		}
	}
	return l
}
