# Becomes systemd-nspawn for the machine in the folder $1. Each machine needs a cgroup of its own, or their units would mix.
set -eu
root=$1
shift
if [ ! -d /run/systemd/system ]; then
	# There is no systemd here to create a scope, so make a child of the current cgroup.
	systemd=$(sed -n 's/^[0-9]*:name=systemd://p' /proc/self/cgroup) unified=$(sed -n 's/^0:://p' /proc/self/cgroup)
	for parent in /sys/fs/cgroup/{systemd"$systemd",unified"$unified",."$unified"}; do
		[ -e "$parent/cgroup.procs" ] || continue
		mkdir "$parent/${root##*/}"
		echo $$ >"$parent/${root##*/}/cgroup.procs"
	done
	set -- --keep-unit "$@"
fi
exec systemd-nspawn --quiet --boot --private-network --register=no --console=pipe --link-journal=no --directory="$root" "$@"
