# The chart's default values in release 3acd358.
image:
  repository: queengate
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
secrets:
  postgres: {name: queengate-postgres, key: dsn}
  control: {name: "", key: dsn}
  postgresCA: {name: "", key: ca.crt}
  cellKey: {name: queengate-cell-key, key: cell.key}
  cellPublicKeys: {name: queengate-cell-public-keys, keys: [cell.pub]}
  mesh: {name: queengate-mesh, key: secret}
  encryption: {name: "", key: key, readKeys: ""}
  redis: {name: "", key: url}
  tls: {name: ""}
  gateway: {name: queengate-gateway, keys: []}
acme:
  email: ""
  ca: ""
  dnsProvider: none
kafka:
  enabled: false
clusterDomain: cluster.local
cell: local
broker:
  replicas: 3
  env: {}
  resources:
    requests: {cpu: "1", memory: 1Gi}
    limits: {memory: 2Gi}
  goMemLimit: 1800MiB
  postgresPool: 32
  drainDelaySeconds: 3
  drainTimeSeconds: 20
  spool:
    size: 10Gi
    maxBytes: 8589934592
    storageClass: ""
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
gateway:
  replicas: auto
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
  hosts: []
  domains: []
  drainDelaySeconds: 10
  drainTimeSeconds: 25
  service:
    type: ClusterIP
    externalTrafficPolicy: ""
    annotations: {}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
migration:
  enabled: true
  env: {}
  deadlineSeconds: 3600
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 256Mi}
networkPolicy:
  enabled: true
  clients: []
  gateways: []
  monitoring:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}
podMonitor:
  enabled: false
  interval: 15s
  labels: {}
logLevel: info
