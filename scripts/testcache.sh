# shellcheck shell=bash
# Makes Go's cache of test results safe, and lets checkouts share it. gotest.sh sources this file; see docs/testing.md.

# Go does not see what these packages read: their subprocesses read the tree, or the files belong to another module.
# shellcheck disable=SC2034 # for gotest.sh
uncached='^(deploy|test/arch|test/reliability/(mutant|internal/recovery))$'

# machine_key prints a hash of the inputs that Go does not record: installed programs, and the variables that only an init
# function or a subprocess reads. The folders are those of internal/embedpg.
machine_key() {
	local program
	{
		uname -srm && id -u
		env | grep -E '^(RAPID_|TEST_SEED|QUEEN|PG|GO|TZ|LANG|LC_)' | sort
		for program in {/usr/lib/postgresql/*/bin,/usr/pgsql-*/bin,/usr/libexec/postgresql*,/usr/local/pgsql/bin,/opt/homebrew/opt/postgresql@*/bin}/postgres \
			postgres redis-server; do
			! command -v "$program" || "$program" --version
		done
		[ ! -f /var/lib/dpkg/status ] || cat /var/lib/dpkg/status
	} | git hash-object --stdin
}

# update_copy CHECKOUT makes the folder $copy equal to a checkout, and locks it until the script ends. Go identifies a test's
# input files by path and time, which differ in every clone; the copy keeps both until a file's content changes.
# It fails if another run has the lock.
copy=${XDG_CACHE_HOME:-$HOME/.cache}/queengate/tree
update_copy() {
	command -v flock >/dev/null && mkdir -p "$copy" && exec 9<"$copy" && flock -n 9 || return
	(
		unset GIT_INDEX_FILE # set in git's hooks
		export GIT_DIR=$copy.git
		from_checkout() { GIT_INDEX_FILE=$GIT_DIR/checkout git --work-tree=. "$@"; }
		cd "$1" && git init --quiet --bare && rm -f "$GIT_DIR"/{checkout,*.lock} &&
			from_checkout add --all &&
			from_checkout add --force '*/static/*' ':!*node_modules*' ':!bin' && # built files that Go embeds
			tree=$(from_checkout write-tree) &&
			cd "$copy" && git --work-tree=. read-tree --reset -u "$tree" && git --work-tree=. clean -qfdx && git prune
	)
}
