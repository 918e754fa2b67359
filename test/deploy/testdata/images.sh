# Imports stand-ins for the base images under their real names, so that the tests need no registry. podman.sh reads this file.

root=$dir/image

# add FILE... copies files to the same paths in the next image, with the libraries that they load.
add() {
	mkdir -p "$root"
	{ printf '%s\n' "$@" && { ldd "$@" 2>/dev/null || true; } | sed -n 's|^\t.*[[:space:]]\(/[^ ]*\) (0x.*|\1|p; s|^\t\(/[^ ]*\) (0x.*|\1|p'; } |
		xargs realpath --no-symlinks | sort -u | xargs cp -RL --parents -t "$root"
}

# add_shell USER adds BusyBox and an account with the id 999.
add_shell() {
	mkdir -p "$root"/{bin,etc,usr/local/bin}
	cp "$(command -v busybox)" "$root/bin/"
	chroot "$root" /bin/busybox --install -s /bin
	printf 'root:x:0:0::/:/bin/sh\n%s:x:999:999::/:/bin/sh\n' "$1" >"$root/etc/passwd"
}

# import NAME INSTRUCTION...
import() {
	local changes=("${@:2}")
	install -d -m 1777 "$root/tmp"
	tar -C "$root" -c . | podman import --quiet "${changes[@]/#/--change=}" - "$1" >/dev/null
	rm -r "$root"
}

postgres=$QUEENGATE_TEST_CACHE/postgresql-17
add "$postgres"/bin/{postgres,initdb,psql,pg_isready,openssl} "$postgres"/lib/{plpgsql,dict_snowball}.so "$postgres"/share/{extension,timezonesets,tsearch_data,zoneinfo} \
	"$postgres"/share/*.{bki,sql,sample,txt} "$postgres"/ssl/openssl.cnf
add_shell postgres
install -d -o 999 -g 999 -m 700 "$root"/var/lib/postgresql/data
cat >"$root/usr/local/bin/entrypoint" <<'SH'
#!/bin/sh
set -e
if [ ! -e "$PGDATA/PG_VERSION" ]; then
	initdb --no-sync --username="$POSTGRES_USER" --pwfile="$POSTGRES_PASSWORD_FILE" --auth=trust $POSTGRES_INITDB_ARGS
	echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
	echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
	echo "CREATE DATABASE $POSTGRES_DB" | postgres --single postgres
fi
exec "$@"
SH
chmod +x "$root/usr/local/bin/entrypoint"
import docker.io/library/postgres:17-bookworm "ENV PATH=$postgres/bin:/usr/local/bin:/bin" "ENV PGDATA=/var/lib/postgresql/data" \
	"USER 999:999" 'ENTRYPOINT ["entrypoint"]' 'CMD ["postgres"]'

add /usr/bin/redis-{server,cli}
add_shell redis
printf '#!/bin/sh\nexec "$@" --protected-mode no\n' >"$root/usr/local/bin/entrypoint"
chmod +x "$root/usr/local/bin/entrypoint"
import docker.io/library/redis:7-bookworm "ENV PATH=/usr/local/bin:/usr/bin:/bin" 'ENTRYPOINT ["entrypoint"]' 'CMD ["redis-server"]'

# No shell and no libc: only a static program runs in it.
add /etc/ssl/certs/ca-certificates.crt
echo 'nonroot:x:65532:65532::/home/nonroot:/sbin/nologin' >"$root/etc/passwd"
import gcr.io/distroless/static-debian12:nonroot "ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin" "USER 65532"
