package conf

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Print writes the settings that command reads as YAML that Load takes back, secrets apart, each with its origin.
func (s *Set) Print(w io.Writer, command string) error {
	var b strings.Builder
	open := ""
	for t := range s.of(command) {
		head, name, nested := strings.Cut(t.key, ".")
		if !nested {
			head, name = "", t.key
		}
		if head != open && head != "" {
			fmt.Fprintf(&b, "%s:\n", head)
		}
		open = head
		if head != "" {
			b.WriteString("  ")
		}
		origin := t.origin
		if origin == "" {
			origin = "default"
		}
		fmt.Fprintf(&b, "%s: %s # %s\n", name, strconv.Quote(t.show()), origin)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// Markdown writes the reference of all settings.
func (s *Set) Markdown(w io.Writer) error {
	var b strings.Builder
	for _, sec := range s.sections {
		title, rest, _ := strings.Cut(sec.doc, ". ")
		fmt.Fprintf(&b, "\n## %s\n\n", strings.TrimSuffix(title, "."))
		if rest != "" {
			b.WriteString(rest + " ")
		}
		fmt.Fprintf(&b, "Read by %s.\n\n", strings.Join(sec.commands, ", "))
		b.WriteString("| Key | Meaning |\n|---|---|\n")
		for _, t := range sec.settings {
			names := []string{t.env()}
			if t.file {
				names = append(names, t.env()+"_FILE")
			}
			if t.flag != "" {
				names = append(names, "--"+t.flag)
			}
			text := t.doc
			if t.fallback != "" {
				text += " Default `" + t.fallback + "`."
			}
			if t.bound != "" {
				text += " (" + t.bound + ")"
			}
			fmt.Fprintf(&b, "| `%s` | %s<br>`%s` |\n", t.key, strings.ReplaceAll(text, "|", `\|`), strings.Join(names, "`, `"))
		}
	}
	s.aliases(&b)
	_, err := io.WriteString(w, b.String())
	return err
}

// aliases writes the other variables that are read or warned about, grouped by their effect.
func (s *Set) aliases(b *strings.Builder) {
	names := map[string][]string{}
	for t := range s.of("") {
		for _, h := range t.honoured {
			effect := "`" + t.key + "`"
			names[effect] = append(names[effect], h.names...)
		}
	}
	for _, n := range s.inert {
		effect := "no effect: " + n.instead
		names[effect] = append(names[effect], n.names...)
	}
	b.WriteString(`
## Queen and OpenTelemetry variables

A setting's own variable overrides these aliases. Those without effect cause a warning. Switches take true/false, 1/0, yes/no or
on/off, and intervals below the minimum are raised to it.

| Variables | Setting |
|---|---|
`)
	for _, effect := range slices.Sorted(maps.Keys(names)) {
		fmt.Fprintf(b, "| `%s` | %s |\n", strings.Join(names[effect], "`, `"), effect)
	}
}
