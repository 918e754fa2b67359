// Package version reports the version of the running program.
package version

import (
	"runtime/debug"
	"strings"
)

// archive is set by a file that sdk/packaging adds to the Go source archive. A build from that archive has no commit of
// its own, and Go would record that of any repository around it.
var archive string

// String returns the version of the source archive or the module, or else the commit that the program was built from.
func String() string {
	if archive != "" {
		return archive
	}
	b, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	return Of(b)
}

// Of returns the module version or the commit in a program's build information.
func Of(b *debug.BuildInfo) string {
	if v := b.Main.Version; v != "" && v != "(devel)" {
		return strings.TrimPrefix(v, "v")
	}
	for _, s := range b.Settings {
		if s.Key == "vcs.revision" && len(s.Value) >= 12 {
			return s.Value[:12]
		}
	}
	return "devel"
}
