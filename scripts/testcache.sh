# shellcheck shell=bash
# Makes Go's cache of test results safe. gotest.sh sources this file; see docs/testing.md.

# Go does not see what these packages read: their subprocesses read the tree, or the files belong to another module.
# shellcheck disable=SC2034 # for gotest.sh
uncached='^(deploy|test/arch|test/reliability/(mutant|internal/recovery))$'

# machine_key prints a hash of the inputs that Go does not record: installed programs, and the variables that only an init
# function or a subprocess reads. The folders are those of internal/pg/embedpg.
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
