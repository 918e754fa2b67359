#!/bin/sh
# Adds the Queengate SDK in this script's folder to the Go module in the current folder. Outside a module it creates one.
# With the argument "engine", it also adds the modules that engine/enginetest needs.
set -eu
workspace=$(go env GOWORK)
export GOWORK=off # a workspace forbids -mod=mod
module=github.com/queengate/queengate
sdk=$(dirname "$0")
case $sdk in /* | ./* | ../*) ;; *) sdk=./$sdk ;; esac # Go takes other paths for module names

if [ ! -f go.mod ]; then
	outer=$(go env GOMOD)
	if [ -f "$outer" ]; then
		echo "Install the SDK in the folder of $outer, or run 'go mod init NAME' here first." >&2
		exit 1
	fi
	go mod init app
fi
go mod edit -replace "$module=$sdk"
roots="$module/client $module/client/control $module/client/clienttest"
if [ "${1:-}" = engine ]; then
	roots="$roots $module/engine/enginetest"
	# The SDK's go.mod gets the requirements, so that Go keeps any higher version that the project has.
	go mod edit $(sed 's/^/-require=/' "$sdk/engine-modules.txt") "$sdk/go.mod"
fi

# Loading each package by name records its module in go.mod and go.sum. "go mod tidy" would record nothing until the
# project imports the SDK, and "go get" would look for the SDK on the public module proxy.
packages=$(go list -mod=mod -deps -f '{{if not .Standard}}{{.ImportPath}}{{end}}' $roots)
go list -mod=mod $packages >/dev/null

# Go refuses to build while a vendor folder disagrees with go.mod. A folder without modules.txt belongs to another tool.
if grep -qs '^## workspace' "${workspace%/*}/vendor/modules.txt"; then
	GOWORK=$workspace go work vendor
	echo "Updated the workspace's vendor folder. Run 'go work vendor' again when you first import the SDK."
fi
if [ -f vendor/modules.txt ] && ! grep -q '^## workspace' vendor/modules.txt; then
	go mod vendor
	echo "Updated the vendor folder. Run 'go mod vendor' again when you first import the SDK."
fi
echo "Installed the SDK. Import $module/client, and commit $sdk with your project."
