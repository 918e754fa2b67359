# Runs podman's Docker API as process 1 of new network, mount and PID namespaces, with all its state in the folder $1.
# Its sysctls, firewall rules, mounts and containers end with this process.
set -euo pipefail
[ $$ = 1 ] || { echo "podman.sh must run in its own namespaces" >&2 && exit 1; }
dir=$1
ip link set lo up
# Podman has fixed paths below these.
for folder in /run /dev/shm /var/lib; do mount -t tmpfs tmpfs $folder; done

cat >"$CONTAINERS_STORAGE_CONF" <<CONF
[storage]
driver = "overlay"
graphroot = "$dir/storage"
runroot = "/run/storage"
CONF
# Podman's default limits are above those of a machine that is itself a container.
cat >"$CONTAINERS_CONF" <<CONF
[containers]
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
tmp_dir = "/run/libpod"
[network]
network_backend = "netavark"
network_config_dir = "$dir/networks"
CONF
: >"$CONTAINERS_REGISTRIES_CONF"

. "$(dirname "$0")/images.sh"
podman system service --time 0 "$DOCKER_HOST" &
until [ -S "${DOCKER_HOST#unix://}" ]; do sleep 0.1; done
touch "$dir/ready"

pinned=
while sleep 1; do
	# Netavark 1.4 gives its bridge no MAC address, so the address changes as containers restart, and DNS stops until ARP entries expire.
	while read -r bridge _ mac _; do
		[[ $pinned = *$mac* ]] || { ip link set "$bridge" address "$mac" && pinned+=" $mac"; } || true
	done < <(ip -brief link show type bridge)
	# Podman leaves the scheduling of health checks to systemd, which does not run here.
	for container in $(podman ps --quiet --filter health=starting); do podman healthcheck run "$container" >/dev/null 2>&1 || true; done
done
