package control

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// maxWarnings keeps the header of a request with many rules short enough for clients to read.
const maxWarnings = 8

// warn reports a field that is valid, but has no effect. The response gets a warning, unless the client asks for strict handling
// (RFC 7240), as the dashboard does: then warn returns a refusal.
func (c *call) warn(field, problem string) error {
	if strings.Contains(strings.Join(c.r.Header.Values("Prefer"), ","), "handling=strict") {
		return badField(field, "%s", problem)
	}
	quoted := strconv.QuoteToASCII(field + " " + problem)
	if len(c.warnings) < maxWarnings && !slices.Contains(c.warnings, quoted) {
		c.warnings = append(c.warnings, quoted)
	}
	return nil
}

// warnOfUnusedBursts reports the bursts in limits whose rate is unlimited, once limits is merged over base.
func warnOfUnusedBursts(c *call, field string, limits, base wire.Limits) error {
	merged := wire.Limits{}
	maps.Copy(merged, base)
	maps.Copy(merged, limits)
	for _, d := range plans.Definitions() {
		if limits[d.Burst] == nil || merged[d.Column] != nil {
			continue
		}
		if err := c.warn(joinField(field, d.Burst), "has no effect without "+d.Column); err != nil {
			return err
		}
	}
	return nil
}
