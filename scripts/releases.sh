# shellcheck shell=bash
# Lists and builds the releases. Scripts source it at the top of the repository, and get a temporary folder in $work.
# Each release is built once and kept in queengate/releases under the user's cache folder, which is safe to delete.

# shellcheck disable=SC2034 # for the scripts that source this one
mapfile -t releases < <(awk '!/^#/ { print $2 }' scripts/releases.txt)

# build_release COMMIT FOLDER fills a new folder with a release's source and programs.
build_release() (
	mkdir "$2"
	git archive "$1" | tar -x -C "$2"
	# Only the release's own packages are compiled without optimization, so its dependencies come from Go's build cache.
	GOFLAGS="$(go env GOFLAGS) -buildvcs=false '-gcflags=$(go list -m)/...=-N -l -dwarf=false'"
	export GOFLAGS GOGC=400
	go -C "$2" build -ldflags=-s -o . ./cmd/...
)

# The key covers everything but the commit that decides how the programs of build_release behave. Inlining does not.
key=$({ go env GOVERSION GOOS GOARCH GOFLAGS GOEXPERIMENT CGO_ENABLED | sed "s/ '[^ ]*=-l -dwarf=false'//g; s/ '-toolexec=[^']*'//" && declare -f build_release; } | git hash-object --stdin)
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
