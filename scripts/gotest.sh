#!/usr/bin/env bash
# Runs one group of Go tests: gotest.sh GROUP [FLAG...]. GROUP is "default", "quick", "rest" or a build tag. The flags go to go test.
#
# `go test -tags system` runs the default group too. This script runs only the tests in the files that the tag adds.
# The groups "quick" and "rest" are the two parts of "default"; see docs/testing.md.
#   PACKAGES        limits the run to these packages, which then also replace those of quick-packages.txt
#   TEST_SEED       decides the order of tests and the cases of property tests; default: 1, the order of the source
#   TEST_FULL=1     compiles as a release does, and uses no cached result
#   TEST_REPORTS    names a folder that receives the output of go test -json
#   LIST_FILES=1    prints the group's files instead of running them
#   LIST_RUNS=1     prints the arguments of each go test instead of running it
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
group=$1
shift

race=false
[[ " $* " != *" -race "* ]] || race=true
GOFLAGS=$("$root/scripts/goflags.sh")
export GOFLAGS
# A group may use the helpers of the cheaper groups.
case $group in
adapters | celery | django | dotnet | long | rust) helpers=system ;;
compat) helpers=system,long ;;
*) helpers="" ;;
esac

test_files() {
	# shellcheck disable=SC2016,SC2086 # a Go template, and a list of words
	go list -find -race=$race -tags "$1" -f '{{range .TestGoFiles}}{{$.Dir}}/{{println .}}{{end}}{{range .XTestGoFiles}}{{$.Dir}}/{{println .}}{{end}}' ${PACKAGES:-./...}
}
quick_files() { PACKAGES=${PACKAGES:-$(sed 's/#.*//' "$root/scripts/quick-packages.txt")} test_files ""; }
for_files() { tr '\n' '\0' <<<"$1" | xargs -0 "${@:2}"; }

# shortened_tests prints the file and name of each quick test that -short skips, or for which rapid then draws fewer cases.
shortened_tests() {
	# shellcheck disable=SC2016 # an awk program
	for_files "$quick" awk -F '[ (]' '/^func / { name = $2 } /testkit\.SkipIfShort\(|rapid\.(Make)?Check\(/ { print FILENAME "\t" name }'
}

export TEST_SEED=${TEST_SEED:-1}
export RAPID_SEED=${RAPID_SEED:-$TEST_SEED}
flags=(-vet=off -ldflags=-s -timeout 50m)
[ "$TEST_SEED" = 1 ] || flags+=(-shuffle="$TEST_SEED")
files=$(test_files "$helpers")
case $group in
default) ;;
quick)
	files=$(quick_files)
	flags+=(-short)
	;;
rest)
	quick=$(quick_files)
	files=$(grep -vxF -e "$quick" <<<"$files") || true # empty if PACKAGES is set
	;;
*)
	files=$(test_files "$group,$helpers" | grep -vxF -e "$files") || { echo "no test file has the build tag $group" >&2; exit 1; }
	names=$(for_files "$files" sed -nE 's/^func ((Test|Fuzz|Example)[^(]*)\(.*/\1/p' | paste -sd '|' -)
	flags+=(-tags "$group,$helpers" -run "^($names)\$")
	;;
esac
[ -z "${LIST_FILES:-}" ] || exec echo "$files"

if $race; then
	# The detector slows computation tenfold, so bcrypt stays uninstrumented and properties draw fewer cases. By default it also
	# makes every process sleep for a second before it exits.
	GOFLAGS+=" -gcflags=golang.org/x/crypto/blowfish=-race=false"
	export RAPID_CHECKS=${RAPID_CHECKS:-15} GORACE=${GORACE:-atexit_sleep_ms=0}
fi
export GOGC=${GOGC:-400}
[ -n "${LIST_RUNS:-}" ] || gotestsum=$(go -C "$root/tools" tool -n gotestsum)
# run NAME FLAG_OR_PACKAGE...
run() {
	if [ -n "${LIST_RUNS:-}" ]; then
		echo "${flags[*]} ${*:2}"
	else
		"$gotestsum" --format pkgname --hide-summary skipped ${TEST_REPORTS:+--jsonfile "$TEST_REPORTS/$1-$$.json"} -- "${flags[@]}" "${@:2}" 9<&-
	fi
}

# Only the ordinary run of the default group uses cached results. Other flags, such as -update, can write to the checkout.
# shellcheck source=scripts/testcache.sh
. "$root/scripts/testcache.sh"
ordinary_flags='^( ?(-race|-p [0-9]+|-parallel [0-9]+))*$'
[[ $group =~ ^(default|quick|rest)$ && $TEST_SEED,$RAPID_SEED == 1,1 && $* =~ $ordinary_flags &&
	-z ${TEST_FULL:-}${QUEENGATE_TEST_POSTGRES:-}${QUEENGATE_TEST_REDIS:-} ]] || uncached='.*'

# run_packages NAME FILES FLAG... tests the packages that the files belong to, and sets status if they fail.
run_packages() {
	local name=$1 files=$2 fresh=() cacheable=() dir
	shift 2
	[ -n "$files" ] || return 0
	# The packages with the most test files take longest, so they start first.
	while read -r _ dir; do
		if [[ ${dir#"$root/"} =~ $uncached ]]; then fresh+=("$dir"); else cacheable+=(".${dir#"$PWD"}"); fi
	done < <(sed 's|/[^/]*$||' <<<"$files" | sort | uniq -c | sort -rn)

	[ ${#fresh[@]} = 0 ] || run "$name" -count=1 "$@" "${fresh[@]}" || status=$?
	[ ${#cacheable[@]} = 0 ] || (
		! update_copy "$root" || cd "$copy${PWD#"$root"}" || exit
		key=$(machine_key) || exit
		# The pattern matches no test. It is there because Go makes it part of the cache's key.
		run "$name-cacheable" -skip "^$key\$" "$@" "${cacheable[@]}"
	) || status=$?
}

status=0
run_packages "$group" "$files" "$@"
if [ "$group" = rest ]; then
	shortened=$(shortened_tests)
	run_packages shortened "$(cut -f 1 <<<"$shortened")" -run "^($(cut -f 2 <<<"$shortened" | sort -u | paste -sd '|' -))\$" "$@"
fi
exit $status
