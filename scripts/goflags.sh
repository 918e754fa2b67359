#!/usr/bin/env bash
# Prints GOFLAGS for tests and linters, which then share their compiled packages.
#
# With -trimpath, all checkouts share Go's build cache. Compiling without inlining and debug information takes a third less
# time, and less than half for go-redis and its importers. With TEST_FULL=1, tests compile as a release does.
set -euo pipefail
flags=$(go env GOFLAGS)
add() { [[ " $flags " == *" $1 "* ]] || flags+=${flags:+ }$1; }

add -trimpath
add "'-toolexec=/usr/bin/env GOGC=off GOMEMLIMIT=1500MiB'" # the compiler is faster without garbage collection
if [ -z "${TEST_FULL:-}" ]; then
	for owner in queengate redis twmb; do add "'-gcflags=github.com/$owner/...=-l -dwarf=false'"; done
fi
echo "$flags"
