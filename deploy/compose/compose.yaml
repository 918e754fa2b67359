# A cell of three brokers behind two gateways on one machine, with PostgreSQL and Redis. start.sh sets it up.
# Clients use http://127.0.0.1:8080 or :8081. `--profile metrics` adds Prometheus (:9099) and Grafana (:3000).
# docs/operations/deploying.md has the commands, and explains the file .env in this folder.
name: queengate

x-queengate: &queengate
  image: queengate:local
  # The service migrate builds it. Several builds of one tag can collide.
  pull_policy: never
  restart: unless-stopped
  user: "65532:65532"
  read_only: true
  # For a broker's long lists, and for an import from a pipe. It uses memory only while it holds files.
  tmpfs: ["/tmp:size=1g,mode=1777"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # A process gives itself 90 seconds at most, so nothing is killed that would have ended well.
  stop_signal: SIGTERM
  stop_grace_period: 95s
  ulimits:
    nofile:
      soft: ${MAX_OPEN_FILES:-262144}
      hard: ${MAX_OPEN_FILES:-262144}
  logging: &rotated
    driver: json-file
    options: {max-size: 50m, max-file: "5"}

x-broker: &broker
  <<: *queengate
  command: [broker]
  # Readiness, for `up --wait` and `ps`. A broker that loses its database stays healthy, because it spools pushes.
  healthcheck: &ready
    test: [CMD, queengate, probe]
    interval: 5s
    timeout: 5s
    retries: 3
    start_period: 2m
  secrets: [postgres.dsn, cell.pub, mesh.secret]
  networks: [cell]
  depends_on: &after-migration
    migrate: {condition: service_completed_successfully}

x-broker-environment: &broker-environment
  QUEENGATE_POSTGRES_DSN_FILE: /run/secrets/postgres.dsn
  QUEENGATE_BROKER_ADDR: ":6632"
  QUEENGATE_BROKER_CELL: local
  QUEENGATE_BROKER_CELL_KEYS: /run/secrets/cell.pub
  # Longer than two probes of a gateway, which is what it takes for the gateways to turn away.
  QUEENGATE_BROKER_DRAIN_DELAY: 3s
  QUEENGATE_BROKER_DRAIN_TIME: 20s
  QUEENGATE_BROKER_SPOOL_DIR: /var/lib/queengate/spool
  QUEENGATE_BROKER_SPOOL_MAX_BYTES: "4294967296"
  QUEENGATE_MESH_ADDR: ":6633"
  QUEENGATE_MESH_PEERS: broker-1,broker-2,broker-3
  QUEENGATE_MESH_SECRET_FILE: /run/secrets/mesh.secret
  QUEENGATE_OPS: ":9090"
  GOMEMLIMIT: 1800MiB

x-gateway: &gateway
  <<: *queengate
  command: [gateway]
  healthcheck: *ready
  secrets: [postgres.dsn, cell.key, acme.storage_keys]
  networks: [edge, cell]
  depends_on:
    migrate: {condition: service_completed_successfully}
    redis: {condition: service_healthy}

x-gateway-environment: &gateway-environment
  QUEENGATE_POSTGRES_DSN_FILE: /run/secrets/postgres.dsn
  QUEENGATE_REDIS_URL: redis://redis:6379/0
  # The number of gateways: while Redis is unavailable, each enforces this share of a plan.
  QUEENGATE_QUOTA_FLEET_SIZE: "2"
  # The service names are for clients in other containers.
  QUEENGATE_GATEWAY_SHARED_HOSTS: localhost,127.0.0.1,::1,gateway-1,gateway-2
  QUEENGATE_GATEWAY_CELL_KEY_FILE: /run/secrets/cell.key
  QUEENGATE_ACME_STORAGE_KEYS_FILE: /run/secrets/acme.storage_keys
  # Unsaved usage, and the cache for a start without the control database.
  QUEENGATE_DATA: /var/lib/queengate/gateway
  QUEENGATE_GATEWAY_DRAIN_DELAY: 5s
  QUEENGATE_GATEWAY_DRAIN_TIME: 25s
  QUEENGATE_HTTP: ":8080"
  QUEENGATE_HTTPS: "off"
  QUEENGATE_OPS: ":9090"
  # Bodies that wait may take a quarter of it.
  GOMEMLIMIT: 900MiB

services:
  postgres:
    image: postgres:17-bookworm
    restart: unless-stopped
    logging: *rotated
    environment:
      POSTGRES_USER: queen
      POSTGRES_DB: queen
      POSTGRES_PASSWORD_FILE: /run/secrets/postgres.password
      POSTGRES_INITDB_ARGS: --data-checksums --locale=C --encoding=UTF8
    # Connections: 32 of each broker, 8 of each gateway, some for migrations and people.
    command: >-
      postgres
      -c max_connections=200
      -c shared_buffers=512MB
      -c effective_cache_size=1GB
      -c work_mem=8MB
      -c maintenance_work_mem=128MB
      -c wal_compression=lz4
      -c max_wal_size=4GB
      -c checkpoint_timeout=15min
      -c random_page_cost=1.1
      -c jit=off
    shm_size: 256m
    # A fast shutdown: brokers reconnect, and a smart one would wait for them.
    stop_signal: SIGINT
    stop_grace_period: 2m
    secrets: [postgres.password]
    networks: [cell]
    volumes: ["postgres:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, pg_isready, --quiet, --username=queen, --dbname=queen, --host=127.0.0.1]
      interval: 2s
      timeout: 2s
      retries: 60

  redis:
    image: redis:7-bookworm
    restart: unless-stopped
    logging: *rotated
    # What is lost with it is at most a burst per bucket. Evicting keys would be losing them all the time.
    command: [redis-server, --save, "", --appendonly, "no", --maxmemory, 256mb, --maxmemory-policy, noeviction]
    user: "999:999"
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    networks: [cell]
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 2s
      timeout: 2s
      retries: 30

  migrate:
    <<: *queengate
    build:
      context: ../..
      dockerfile: deploy/container/Dockerfile
    command: [migrate]
    restart: "no"
    secrets: [postgres.dsn]
    networks: [cell]
    environment:
      QUEENGATE_POSTGRES_DSN_FILE: /run/secrets/postgres.dsn
    depends_on:
      postgres: {condition: service_healthy}

  # One tenant to begin with. It may be run at any time: it makes what is missing and changes nothing else.
  bootstrap:
    <<: *queengate
    profiles: [bootstrap]
    command:
      - bootstrap
      - --cell=local
      - --base-url=http://broker-1:6632,http://broker-2:6632,http://broker-3:6632
      - --tenant=demo
      - --cluster=demo
      - --plan=pro
    restart: "no"
    secrets: [postgres.dsn]
    networks: [cell]
    environment:
      QUEENGATE_POSTGRES_DSN_FILE: /run/secrets/postgres.dsn
    depends_on: *after-migration

  broker-1:
    <<: *broker
    environment: *broker-environment
    volumes: ["spool-1:/var/lib/queengate"]

  broker-2:
    <<: *broker
    environment: *broker-environment
    volumes: ["spool-2:/var/lib/queengate"]

  broker-3:
    <<: *broker
    environment: *broker-environment
    volumes: ["spool-3:/var/lib/queengate"]

  gateway-1:
    <<: *gateway
    environment: *gateway-environment
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["gateway-1:/var/lib/queengate"]

  gateway-2:
    <<: *gateway
    environment: *gateway-environment
    ports: ["127.0.0.1:8081:8080"]
    volumes: ["gateway-2:/var/lib/queengate"]

  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: [metrics]
    restart: unless-stopped
    logging: *rotated
    command: [--config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus, --storage.tsdb.retention.time=15d]
    networks: [edge, cell]
    ports: ["127.0.0.1:9099:9090"]
    secrets: [prometheus.key]
    volumes:
      - ../prometheus/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro
      - ../prometheus/cluster-alerts.yml:/etc/prometheus/cluster-alerts.yml:ro
      - prometheus:/prometheus

  postgres-exporter:
    image: quay.io/prometheuscommunity/postgres-exporter:v0.17.1
    profiles: [metrics]
    restart: unless-stopped
    logging: *rotated
    environment:
      DATA_SOURCE_URI: postgres:5432/queen?sslmode=disable
      DATA_SOURCE_USER: queen
      DATA_SOURCE_PASS_FILE: /run/secrets/postgres.password
    secrets: [postgres.password]
    networks: [cell]

  grafana:
    image: grafana/grafana:12.1.0
    profiles: [metrics]
    restart: unless-stopped
    logging: *rotated
    environment:
      # It listens on this machine only, and has no account: the dashboards come from files.
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /var/lib/grafana/dashboards/queengate-broker.json
    networks: [edge, cell]
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana/dashboards:/var/lib/grafana/dashboards:ro

networks:
  # What clients may reach, and what they may not.
  edge: {}
  cell:
    internal: true

volumes:
  postgres: {}
  spool-1: {}
  spool-2: {}
  spool-3: {}
  gateway-1: {}
  gateway-2: {}
  prometheus: {}

secrets:
  postgres.password: {file: ./secrets/postgres.password}
  postgres.dsn: {file: ./secrets/postgres.dsn}
  cell.key: {file: ./secrets/cell.key}
  cell.pub: {file: ./secrets/cell.pub}
  acme.storage_keys: {file: ./secrets/acme.storage_keys}
  mesh.secret: {file: ./secrets/mesh.secret}
  prometheus.key: {file: ./secrets/prometheus.key}
