# Values of the chart; values.schema.json has their types and bounds. Secrets are named here, never written: README.md says
# how to make them.

image:
  repository: queengate
  # Without one, the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Secrets of the namespace, by name and key. An empty name is none, where there may be none.
secrets:
  # postgres://queen:…@db-1:5432,db-2:5432/queen?target_session_attrs=read-write&sslmode=verify-full
  postgres: {name: queengate-postgres, key: dsn}
  # The control database of the gateways, when it is another.
  control: {name: "", key: dsn}
  # PEM certificates of a private CA that signed the database servers, for brokers, gateways and migrations.
  postgresCA: {name: "", key: ca.crt}
  # The gateways' Ed25519 private key, and the public keys that brokers believe: two during a rotation.
  cellKey: {name: queengate-cell-key, key: cell.key}
  cellPublicKeys: {name: queengate-cell-public-keys, keys: [cell.pub]}
  # What the brokers of the cell share; several with commas during a rotation.
  mesh: {name: queengate-mesh, key: secret}
  # 64 hexadecimal digits, for queues with encryptionEnabled; readKeys decrypt only, during a rotation.
  encryption: {name: "", key: key, readKeys: ""}
  # redis://:…@redis:6379/0
  redis: {name: "", key: url}
  # A secret of type kubernetes.io/tls; with one the gateways serve HTTPS.
  tls: {name: ""}
  # Other secret settings of the gateways. Each key is named after its variable, such as QUEENGATE_ACME_CLOUDFLARE_TOKEN.
  gateway: {name: queengate-gateway, keys: []}

# Automatic certificates for gateway.hosts, the clusters under gateway.domains, and custom domains.
acme:
  # Setting it turns ACME on and accepts the CA's terms of service.
  email: ""
  # Directory URL; empty means Let's Encrypt.
  ca: ""
  # none, rfc2136 or cloudflare. With a provider, one wildcard certificate covers all clusters.
  dnsProvider: none

# Serves Kafka clients on port 9093 of the gateways' service. It needs acme.email or secrets.tls.name.
kafka:
  enabled: false

# The DNS suffix of the Kubernetes cluster.
clusterDomain: cluster.local

# The name of this release's cell. Each cell needs its own, and its own database.
cell: local

broker:
  replicas: 3
  # Variables of docs/reference/config.md, as {name: value}. They override those that the chart sets.
  env: {}
  resources:
    requests: {cpu: "1", memory: 1Gi}
    limits: {memory: 2Gi}
  # The Go runtime's memory limit: about nine tenths of the limit above.
  goMemLimit: 1800MiB
  # Connections of each broker, besides one that asks whether the database answers. Together with the gateways' they must fit PostgreSQL's max_connections.
  postgresPool: 32
  # Readiness is red for so long before the drain begins: longer than two probes of a gateway, which comes every second.
  drainDelaySeconds: 3
  drainTimeSeconds: 20
  # Where pushes are kept while PostgreSQL is away. The volume outlives pods and releases.
  spool:
    size: 10Gi
    # Of the volume, which also holds what is being written anew.
    maxBytes: 8589934592
    storageClass: ""
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}

gateway:
  # A number, or auto: 2 with Redis and 1 without, since gateways would then divide each plan. 0 installs a further cell.
  replicas: auto
  # A volume for each gateway. It holds usage that is not yet in the control database, up to 1 GiB. Without volumes the gateways
  # are a Deployment, and a lost pod loses that usage.
  persistence:
    enabled: true
    size: 2Gi
    storageClass: ""
  env: {}
  resources:
    requests: {cpu: "1", memory: 512Mi}
    limits: {memory: 1Gi}
  goMemLimit: 900MiB
  postgresPool: 8
  # Public names for the dashboard, the admin API and requests with any cluster's key. Links point to https:// and the first.
  hosts: []
  # Suffixes under which the first label of a host names a cluster; without one, any suffix.
  domains: []
  # Longer than the endpoints of a service and a load balancer in front need to forget a pod.
  drainDelaySeconds: 10
  drainTimeSeconds: 25
  service:
    type: ClusterIP
    # Local keeps clients' addresses behind a LoadBalancer, which key networks and login throttling need.
    externalTrafficPolicy: ""
    annotations: {}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}

# Brings the schemas up to date before an installation and every upgrade.
migration:
  enabled: true
  env: {}
  # A large log takes its time; an interrupted migration begins again.
  deadlineSeconds: 3600
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 256Mi}

# Opens brokers only to gateways and to each other, and the operators' ports only to monitoring.
networkPolicy:
  enabled: true
  # Peers that may reach the gateways' client ports; empty means everybody.
  clients: []
  # Further peers that may reach the brokers. The release's gateways always may; if it has none, all gateways of the namespace.
  gateways: []
  # Peers that may reach the operators' ports, which have no credentials; empty means nobody.
  monitoring:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}

# For the Prometheus operator: a PodMonitor for each kind of pod.
podMonitor:
  enabled: false
  interval: 15s
  labels: {}

logLevel: info
