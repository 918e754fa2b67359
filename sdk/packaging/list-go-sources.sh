#!/usr/bin/env bash
# Writes go-sources.txt, from which gosdk.mjs builds the Go source archive and make knows when to build it again.
# It has a line for each file of the Go SDK, its test helpers, queenctl and their imports, and a line PATH@VERSION for each module that they need.
# The modules of the embedded broker have the prefix "engine:".
set -euo pipefail
cd "$(dirname "$0")/../.."

template='{{with .Module}}{{if .Main}}
{{range $.GoFiles}}{{$.ImportPath}}/{{println .}}{{end}}
{{range $.IgnoredGoFiles}}{{$.ImportPath}}/{{println .}}{{end}}
{{range $.EmbedFiles}}{{$.ImportPath}}/{{println .}}{{end}}
{{else}}{{.Path}}@{{.Version}}{{end}}{{end}}'

list() {
	for os in linux darwin windows; do
		GOOS=$os GOARCH=arm64 go list -buildvcs=false -deps -f "$template" "$@" || exit
	done
}

sources=$(list ./client/... ./cmd/queenctl && list ./engine/enginetest | sed '/@/s/^/engine:/')
sed -e 's|^github.com/queengate/queengate/||' -e '/_test\.go$/d' -e '/^$/d' <<<"$sources" | LC_ALL=C sort -u >sdk/packaging/go-sources.txt
