package manifest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/queengate/queengate/wire"
)

// Change is one difference between the server and a file. Apply creates or updates the object, unless Unlisted, Blocked or
// Error is set.
type Change struct {
	Kind    string            `json:"kind"`
	Tenant  string            `json:"tenant,omitempty"`  // of an issuer
	Cluster string            `json:"cluster,omitempty"` // of a queue, schedule, key or member
	Name    string            `json:"name"`
	New     bool              `json:"new"`
	Fields  []FieldChange     `json:"fields,omitempty"`
	Preview *wire.PlanPreview `json:"preview,omitempty"`
	Risks   []string          `json:"risks,omitempty"` // why it needs consent

	Unlisted bool   `json:"unlisted,omitempty"` // the server has the object, and the file does not
	Blocked  string `json:"blocked,omitempty"`  // why Apply cannot make the change
	Error    string `json:"error,omitempty"`    // why the object could not be compared or saved

	Applied  bool   `json:"applied"`
	PublicID string `json:"public_id,omitempty"` // of a key that is unlisted, or that Apply has created
	Secret   string `json:"secret,omitempty"`    // of a new key, or the link of an invitation that was not mailed

	at           source
	write        func(context.Context) error
	grantsAccess bool // an unlisted issuer is active
}

// String names the object, as in "queue acme/mail".
func (c *Change) String() string {
	return c.Kind + " " + strings.TrimPrefix(cmp.Or(c.Cluster, c.Tenant)+"/"+c.Name, "/")
}

// CreatesSecret reports whether Apply may set Secret.
func (c *Change) CreatesSecret() bool {
	return c.New && (c.Kind == keyKind.name || c.Kind == memberKind.name)
}

// WithholdPayloads makes changes show only the size of each schedule's payload.
func WithholdPayloads(changes []*Change) {
	size := func(text string) string {
		if text == "" {
			return ""
		}
		return fmt.Sprintf("(%d bytes)", len(text))
	}
	for _, c := range changes {
		for i := range c.Fields {
			if f := &c.Fields[i]; c.Kind == scheduleKind.name && f.Field == "payload" {
				f.From, f.To = size(f.From), size(f.To)
			}
		}
	}
}

func (c *Change) riskf(format string, args ...any) {
	c.Risks = append(c.Risks, fmt.Sprintf(format, args...))
}

// addPreview also asks for consent if the preview is incomplete, which its warnings say.
func (c *Change) addPreview(p *wire.PlanPreview) {
	c.Preview = p
	for _, i := range p.Items {
		c.riskf("restricts cluster %s by %s", i.Cluster, i.Limit)
	}
	if len(p.Warnings) > 0 {
		c.riskf("has a warning in its preview")
	}
}

// riskOmitted asks for consent if a map in the file leaves out entries that the server has.
func riskOmitted[M ~map[string]V, V any](c *Change, field string, current, wanted M) {
	for _, name := range slices.Sorted(maps.Keys(current)) {
		if _, kept := wanted[name]; !kept && wanted != nil {
			c.riskf("removes %s.%s, which the file leaves out", field, name)
		}
	}
}

// harmless lists the changes to an existing object that need no consent, by kind and field.
var harmless = map[string]func(from, to any) bool{
	"plan.name":                       always,
	"tenant.name":                     always,
	"queue.encryptionEnabled":         switchedOn,
	"queue.deadLetterQueue":           switchedOn,
	"queue.retryLimit":                raised,
	"queue.leaseTime":                 raised,
	"queue.dedupWindowSeconds":        raised,
	"queue.retentionSeconds":          extended,
	"queue.completedRetentionSeconds": extended,
}

func always(_, _ any) bool       { return true }
func switchedOn(_, to any) bool  { return to == true }
func raised(from, to any) bool   { return number(to) > number(from) }
func extended(from, to any) bool { return number(from) > 0 && raised(from, to) }

func number(value any) int64 {
	switch v := value.(type) {
	case duration:
		return v.count
	case int:
		return int64(v)
	}
	n, _ := value.(int64)
	return n
}

// riskUnlessHarmless asks for consent, unless the change has a more specific reason for each field.
func (c *Change) riskUnlessHarmless() {
	var names []string
	for _, f := range c.Fields {
		if is := harmless[c.Kind+"."+f.Field]; is == nil || !is(f.from, f.to) {
			names = append(names, f.Field)
		}
	}
	if !c.New && len(names) > len(c.Risks) {
		c.riskf("changes %s", strings.Join(names, ", "))
	}
}

// Unresolved returns an error if some objects could not be compared or saved, or, after an apply, if some were blocked.
// An unlisted schedule, key, member or active issuer counts as blocked, because it keeps firing or granting access.
func Unresolved(changes []*Change, applied bool) error {
	var names []string
	for _, c := range changes {
		stillActive := c.Unlisted && (c.Kind == scheduleKind.name || c.Kind == keyKind.name || c.Kind == memberKind.name || c.grantsAccess)
		if c.Error != "" || applied && (c.Blocked != "" || stillActive) {
			names = append(names, c.String())
		}
	}
	switch {
	case names == nil:
		return nil
	case applied:
		return fmt.Errorf("cannot reconcile %s", abbreviate(slices.Compact(names)))
	}
	return fmt.Errorf("cannot compare all of %s", abbreviate(slices.Compact(names)))
}
