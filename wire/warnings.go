package wire

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// HeaderWarning names the parts of a request that were ignored or guessed, as a list of quoted strings.
const HeaderWarning = "X-Queen-Warning"

const (
	maxQuotedWarnings = 8       // warnings of one request that quote its text
	maxQuotedBytes    = 40      // of one such quotation, before it is escaped
	maxWarningHeader  = 2 << 10 // gateways, and many proxies, read 4 KiB of response headers

	moreWarnings = "further warnings are omitted"
)

// Parser reads the parts of one request, and collects a warning for each that is ignored or guessed. The zero value is
// ready to use and allocates nothing for a correct request. The Scan methods of a nil *Parser discard their warnings.
type Parser struct {
	Confinement Confinement // of the caller; ScanPush enforces it

	warnings []string
	quoted   []quotation
}

// quotation is a name or value from the request that a warning has quoted.
type quotation struct{ kind, text string }

func (p *Parser) scanner(body []byte) scanner {
	s := newScanner(body)
	s.parser = p
	return s
}

// Warn adds the warnings that the request does not have yet. They must be printable ASCII and hold no unescaped input.
func (p *Parser) Warn(texts ...string) {
	for _, text := range texts {
		if p != nil && !slices.Contains(p.warnings, text) {
			p.warnings = append(p.warnings, text)
		}
	}
}

// warnAbout adds the warning "<kind> '<input>' <effect>". It calls effect only for new input and within the limit, so a
// mistake that is repeated in every item of a batch allocates once.
func (p *Parser) warnAbout(kind string, input []byte, effect func(input string) string) {
	if p == nil {
		return
	}
	short := input[:min(len(input), maxQuotedBytes)]
	switch {
	case slices.ContainsFunc(p.quoted, func(q quotation) bool { return q.kind == kind && q.text == string(short) }):
	case len(p.quoted) == maxQuotedWarnings:
		p.Warn(moreWarnings)
	default:
		p.quoted = append(p.quoted, quotation{kind, string(short)})
		escaped := appendEscaped(nil, string(short))
		if len(short) < len(input) {
			escaped = append(escaped, "..."...)
		}
		p.Warn(fmt.Sprintf("%s '%s' %s", kind, escaped, effect(string(short))))
	}
}

// ignored warns of a name that has no effect, and says why.
func (p *Parser) ignored(kind string, name []byte, reason string) {
	p.warnAbout(kind, name, func(string) string { return "is ignored; " + reason })
}

// unknown warns of a name that is none of the known ones, and says what it probably meant.
func (p *Parser) unknown(kind string, name []byte, known []string) {
	p.warnAbout(kind, name, func(name string) string { return strings.TrimSuffix("is ignored; "+intention(name, known), "; ") })
}

// Warnings returns the warnings in the order in which they were found.
func (p *Parser) Warnings() []string { return p.warnings }

// Header returns the value of HeaderWarning, or nil if there are no warnings.
func (p *Parser) Header() (value []byte) {
	for i, text := range p.warnings {
		if i > 0 {
			value = append(value, ", "...)
		}
		longer := strconv.AppendQuoteToASCII(value, text)
		if len(longer)+len(`, "`+moreWarnings+`"`) > maxWarningHeader {
			return strconv.AppendQuote(value, moreWarnings)
		}
		value = longer
	}
	return value
}

// ParseWarnings returns the warnings in a value of HeaderWarning. It returns none for a value that is malformed or too
// long, and leaves out any that is not printable ASCII, so the result is safe to print.
func ParseWarnings(value string) []string {
	if value == "" || len(value) > maxWarningHeader {
		return nil
	}
	var texts []string
	if json.Unmarshal([]byte("["+value+"]"), &texts) != nil {
		return nil
	}
	return slices.DeleteFunc(texts, func(text string) bool {
		return strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' })
	})
}
