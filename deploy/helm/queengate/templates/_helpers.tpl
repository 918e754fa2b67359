{{- define "queengate.name" -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{- define "queengate.image" -}}
{{- .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion -}}
{{- end -}}

{{- define "queengate.selector" -}}
app.kubernetes.io/name: queengate
app.kubernetes.io/instance: {{ .root.Release.Name }}
app.kubernetes.io/component: {{ .component }}
{{- end -}}

{{- define "queengate.labels" -}}
{{ include "queengate.selector" . }}
app.kubernetes.io/version: {{ .root.Values.image.tag | default .root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .root.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .root.Chart.Name .root.Chart.Version }}
{{- end -}}

{{- /* What a process gives itself to stop is 90 s: budgets beyond would be cut off. */ -}}
{{- define "queengate.grace" -}}
{{- $sum := add (int .drainDelaySeconds) (int .drainTimeSeconds) -}}
{{- if gt (int $sum) 80 -}}
{{- fail "drainDelaySeconds + drainTimeSeconds: want at most 80, since a process stops within 90 s" -}}
{{- end -}}
{{- add (int $sum) 15 -}}
{{- end -}}

{{- define "queengate.podSecurity" -}}
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
fsGroupChangePolicy: OnRootMismatch
seccompProfile: {type: RuntimeDefault}
{{- end -}}

{{- define "queengate.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end -}}

{{- define "queengate.spread" -}}
- maxSkew: 1
  topologyKey: topology.kubernetes.io/zone
  whenUnsatisfiable: ScheduleAnyway
  labelSelector:
    matchLabels:
      {{- include "queengate.selector" . | nindent 6 }}
- maxSkew: 1
  topologyKey: kubernetes.io/hostname
  whenUnsatisfiable: ScheduleAnyway
  labelSelector:
    matchLabels:
      {{- include "queengate.selector" . | nindent 6 }}
{{- end -}}

{{- /* The addresses of the brokers as gateways find them in the control database. */ -}}
{{- define "queengate.brokerURLs" -}}
{{- $name := include "queengate.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- range $i := until (int .Values.broker.replicas) -}}
{{- if $i }},{{ end -}}
http://{{ $name }}-broker-{{ $i }}.{{ $name }}-broker.{{ $namespace }}.svc:6632
{{- end -}}
{{- end -}}

{{- /*
A container's variables, from a list of the chart's own as YAML text and the user's as a map. Each name appears once, and the
user's value wins. Helm reads numbers in values files as floats, which quote alone would print as 3.3554432e+07.
*/ -}}
{{- define "queengate.env" -}}
{{- range $name, $value := mergeOverwrite (index . 0 | fromYaml) (index . 1) }}
- {name: {{ quote $name }}, value: {{ if kindIs "string" $value }}{{ quote $value }}{{ else }}{{ toJson $value | quote }}{{ end }}}
{{- end -}}
{{- end -}}

{{- /*
The volume claim template of a StatefulSet. Kubernetes forbids changing it, so an existing one keeps its size, and the notes
say how to enlarge the volumes.
*/ -}}
{{- define "queengate.claimTemplate" -}}
{{- $size := .volume.size -}}
{{- with lookup "apps/v1" "StatefulSet" .root.Release.Namespace .set -}}
{{- $size = (index .spec.volumeClaimTemplates 0).spec.resources.requests.storage -}}
{{- end -}}
- metadata:
    name: {{ .name }}
  spec:
    accessModes: [ReadWriteOnce]
    {{- with .volume.storageClass }}
    storageClassName: {{ quote . }}
    {{- end }}
    resources:
      requests: {storage: {{ $size }}}
{{- end -}}

{{- /* A command for each volume of a StatefulSet whose size differs from the values. */ -}}
{{- define "queengate.resizeCommands" -}}
{{- $namespace := .root.Release.Namespace -}}
{{- with $set := lookup "apps/v1" "StatefulSet" $namespace .set -}}
{{- $template := index $set.spec.volumeClaimTemplates 0 -}}
{{- range $i := until (int $.replicas) -}}
{{- $name := printf "%s-%s-%d" $template.metadata.name $.set $i -}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $namespace $name | default $template -}}
{{- if ne $claim.spec.resources.requests.storage $.size }}
  kubectl -n {{ $namespace }} patch pvc {{ $name }} -p '{"spec":{"resources":{"requests":{"storage":"{{ $.size }}"}}}}'
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* Values kept by helm upgrade --reuse-values may lack gateway.persistence. */ -}}
{{- define "queengate.gatewayVolume" -}}
{{- mergeOverwrite (dict "enabled" true "size" "2Gi") (.Values.gateway.persistence | default dict) | toYaml -}}
{{- end -}}

{{- /*
The spec of the gateways' Deployment while a StatefulSet is replacing it and has no ready pod. Helm would otherwise delete the
only gateways that serve.
*/ -}}
{{- define "queengate.outgoingGateways" -}}
{{- $name := printf "%s-gateway" (include "queengate.name" .) -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- if and (include "queengate.gatewayVolume" . | fromYaml).enabled (not (and $set $set.status.readyReplicas)) -}}
{{- with lookup "apps/v1" "Deployment" .Release.Namespace $name }}{{ toYaml .spec }}{{ end -}}
{{- end -}}
{{- end -}}

{{- define "queengate.hasRedis" -}}
{{- if or .Values.secrets.redis.name .Values.gateway.env.QUEENGATE_REDIS_URL }}true{{ end -}}
{{- end -}}

{{- /* Without Redis gateways divide each plan, so only a single one gives every client all of it. */ -}}
{{- define "queengate.gatewayReplicas" -}}
{{- if not (kindIs "string" .Values.gateway.replicas) }}{{ int .Values.gateway.replicas }}
{{- else if include "queengate.hasRedis" . }}2
{{- else }}1
{{- end -}}
{{- end -}}

{{- define "queengate.databaseDefaults" -}}
{{- if .Values.secrets.postgresCA.name }}
PGSSLROOTCERT: /etc/queengate/postgres-ca/ca.crt
{{- end }}
{{- end -}}

{{- /* The variables of each kind of pod, as YAML maps. */ -}}
{{- define "queengate.migrationDefaults" -}}
QUEENGATE_POSTGRES_DSN_FILE: /etc/queengate/postgres/dsn
{{- if .Values.secrets.control.name }}
QUEENGATE_POSTGRES_CONTROL_DSN_FILE: /etc/queengate/control/dsn
{{- end }}
{{- include "queengate.databaseDefaults" . }}
{{- end -}}

{{- define "queengate.brokerDefaults" -}}
{{- $v := .Values.broker -}}
GOMEMLIMIT: {{ quote $v.goMemLimit }}
QUEENGATE_LOG_LEVEL: {{ .Values.logLevel }}
QUEENGATE_OPS: ":9090"
QUEENGATE_POSTGRES_DSN_FILE: /etc/queengate/postgres/dsn
QUEENGATE_POSTGRES_BROKER_POOL: {{ quote $v.postgresPool }}
{{- include "queengate.databaseDefaults" . }}
QUEENGATE_BROKER_ADDR: ":6632"
QUEENGATE_BROKER_CELL: {{ quote .Values.cell }}
QUEENGATE_BROKER_CELL_KEYS: {{ range $i, $key := .Values.secrets.cellPublicKeys.keys }}{{ if $i }},{{ end }}/etc/queengate/cell/{{ $key }}{{ end }}
# The process fails readiness by itself for this long, so it needs no preStop hook.
QUEENGATE_BROKER_DRAIN_DELAY: {{ $v.drainDelaySeconds }}s
QUEENGATE_BROKER_DRAIN_TIME: {{ $v.drainTimeSeconds }}s
QUEENGATE_BROKER_SPOOL_DIR: /var/lib/queengate/spool
QUEENGATE_BROKER_SPOOL_MAX_BYTES: {{ int64 $v.spool.maxBytes | quote }}
QUEENGATE_MESH_ADDR: ":6633"
# The headless service resolves to all brokers.
QUEENGATE_MESH_PEERS: {{ include "queengate.name" . }}-broker
QUEENGATE_MESH_SECRET_FILE: /etc/queengate/mesh/secret
{{- if .Values.secrets.encryption.name }}
QUEENGATE_BROKER_ENCRYPTION_KEY_FILE: /etc/queengate/encryption/key
{{- if .Values.secrets.encryption.readKeys }}
QUEENGATE_BROKER_ENCRYPTION_READ_KEYS_FILE: /etc/queengate/encryption/read-keys
{{- end }}
{{- end }}
{{- end -}}

{{- define "queengate.gatewayDefaults" -}}
{{- $v := .Values.gateway -}}
{{- $service := printf "%s-gateway" (include "queengate.name" .) -}}
{{- $qualified := printf "%s.%s" $service .Release.Namespace -}}
{{- $hosts := $v.hosts -}}
GOMEMLIMIT: {{ quote $v.goMemLimit }}
QUEENGATE_LOG_LEVEL: {{ .Values.logLevel }}
QUEENGATE_OPS: ":9090"
QUEENGATE_DATA: /var/lib/queengate/gateway
QUEENGATE_POSTGRES_CONTROL_DSN_FILE: /etc/queengate/control/dsn
QUEENGATE_POSTGRES_CONTROL_POOL: {{ quote $v.postgresPool }}
{{- include "queengate.databaseDefaults" . }}
QUEENGATE_GATEWAY_CELL_KEY_FILE: /etc/queengate/cell/key
QUEENGATE_GATEWAY_DRAIN_DELAY: {{ $v.drainDelaySeconds }}s
QUEENGATE_GATEWAY_DRAIN_TIME: {{ $v.drainTimeSeconds }}s
QUEENGATE_HTTP: ":8080"
{{- if or .Values.secrets.tls.name .Values.acme.email }}
QUEENGATE_HTTPS: ":8443"
{{- end }}
{{- if (.Values.kafka).enabled }}
{{- if not (or .Values.secrets.tls.name .Values.acme.email) }}{{ fail "kafka.enabled needs certificates: set acme.email or secrets.tls.name" }}{{ end }}
QUEENGATE_KAFKA_ADDR: ":9093"
{{- end }}
{{- if .Values.secrets.tls.name }}
QUEENGATE_TLS_CERT: /etc/queengate/tls/tls.crt
QUEENGATE_TLS_KEY: /etc/queengate/tls/tls.key
{{- end }}
{{- if .Values.secrets.redis.name }}
QUEENGATE_REDIS_URL_FILE: /etc/queengate/redis/url
{{- end }}
{{- with $v.domains }}
QUEENGATE_GATEWAY_DOMAINS: {{ join "," . | quote }}
{{- end }}
QUEENGATE_GATEWAY_SHARED_HOSTS: {{ range $hosts }}{{ . }},{{ end }}{{ $service }},{{ $qualified }},{{ $qualified }}.svc,{{ $qualified }}.svc.{{ .Values.clusterDomain }},localhost,127.0.0.1,::1
{{- if not .Values.gateway.env.QUEENGATE_FLEET_SIZE }}
QUEENGATE_QUOTA_FLEET_SIZE: {{ include "queengate.gatewayReplicas" . }}
{{- end }}
{{- if $hosts }}
QUEENGATE_LOGIN_PUBLIC_URL: https://{{ index $hosts 0 }}
{{- end }}
{{- if .Values.acme.email }}
{{- if not $hosts }}{{ fail "acme.email needs gateway.hosts: the public names of the gateways" }}{{ end }}
QUEENGATE_ACME_EMAIL: {{ quote .Values.acme.email }}
QUEENGATE_ACME_DNS_PROVIDER: {{ .Values.acme.dnsProvider }}
# Not all shared hosts: no CA issues certificates for the names of the service.
QUEENGATE_ACME_HOSTS: {{ join "," $hosts }}
{{- with .Values.acme.ca }}
QUEENGATE_ACME_CA: {{ quote . }}
{{- end }}
{{- end }}
{{- range .Values.secrets.gateway.keys }}
{{ . }}_FILE: /etc/queengate/settings/{{ . }}
{{- end }}
{{- end -}}
