#!/bin/sh
# While need.sh installs packages, this folder is first on their scripts' PATH. Its links replace the Debian commands that
# start, stop or enable a service. Unlike a policy-rc.d, this affects no other installation and leaves nothing to clean up.
set -eu
PATH=${PATH#*"${0%/*}":}
command=${0##*/}

case $command in
invoke-rc.d | deb-systemd-invoke | pg_createcluster) exit 0 ;;
# Both replacements record the service as disabled, so that a later upgrade does not enable it. They keep existing links.
update-rc.d) enable=defaults register=defaults-disabled ;;
deb-systemd-helper) enable=enable register=update-state ;;
esac

for argument; do
	shift
	[ "$argument" != "$enable" ] || argument=$register
	set -- "$@" "$argument"
done
exec "$command" "$@"
