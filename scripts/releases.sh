# shellcheck shell=bash
# Lists and builds the releases. Scripts source it at the top of the repository, and get a temporary folder in $work.
# Each release is built once and kept in queengate/releases under the user's cache folder, which is safe to delete.

# Oldest first: a release's position is the version of its stored formats.
# shellcheck disable=SC2034 # for the scripts that source this one
releases=(02adfe1 528cc83 97016f5 f6faec9 3acd358 46c8941 5af4750 5ac9e7e 039894d dc63df6)
apidiff=$(go tool -modfile=tools/go.mod -n apidiff)

# write_api TREE FOLDER writes the exported API of both modules of a source tree to the folder.
write_api() {
	local harness=$1/test/reliability
	[ -d "$harness" ] || harness=$1/deploy/rel # up to 0.4.0
	(cd "$1" && "$apidiff" -m -w "$2/product.api" "$(go list -m)")
	(cd "$harness" && "$apidiff" -m -w "$2/reliability.api" "$(go list -m)")
}

# build_release COMMIT FOLDER fills a new folder with a release's source, API files and programs.
build_release() (
	mkdir "$2"
	git archive "$1" | tar -x -C "$2"
	# Only the release's own packages are compiled without optimization, so its dependencies come from Go's build cache.
	GOFLAGS="$(go env GOFLAGS) -buildvcs=false '-gcflags=$(go list -m)/...=-N -l -dwarf=false'"
	export GOFLAGS GOGC=400
	go -C "$2" build -ldflags=-s -o . ./cmd/...
	write_api "$2" "$2"
)

# The key covers everything but the commit that decides how the programs of build_release behave. Inlining does not.
key=$({ go env GOVERSION GOOS GOARCH GOFLAGS GOEXPERIMENT CGO_ENABLED | sed "s/ '[^ ]*=-l -dwarf=false'//g" && cat tools/go.mod && declare -f build_release write_api; } | git hash-object --stdin)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/queengate/releases/${key:0:12}
mkdir -p "$cache"
work=$(mktemp -d "$cache/tmp.XXXXXX")
trap 'rm -rf "$work"' EXIT

# cache_release COMMIT builds a release into $cache/COMMIT, unless it is there.
cache_release() {
	[ ! -d "$cache/$1" ] || return 0
	git cat-file -e "$1^{commit}" || { echo "commit $1 is missing: run git fetch --unshallow" >&2; exit 1; }
	echo "building release $1" >&2
	build_release "$1" "$work/$1"
	# The rename is atomic. It fails if a concurrent run has stored the same release.
	mv "$work/$1" "$cache/" || [ -d "$cache/$1" ]
}
