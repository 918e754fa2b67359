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

{{- /* Helm reads numbers in values files as floats, which quote alone would print as 3.3554432e+07. */ -}}
{{- define "queengate.env" -}}
{{- range $name, $value := . }}
- {name: {{ quote $name }}, value: {{ if kindIs "string" $value }}{{ quote $value }}{{ else }}{{ toJson $value | quote }}{{ end }}}
{{- end -}}
{{- end -}}

{{- define "queengate.hasRedis" -}}
{{- if or .Values.secrets.redis.name .Values.gateway.env.QUEENGATE_REDIS_URL }}true{{ end -}}
{{- end -}}

{{- /* Without Redis every gateway admits a whole plan, so only one enforces it exactly. */ -}}
{{- define "queengate.gatewayReplicas" -}}
{{- if not (kindIs "string" .Values.gateway.replicas) }}{{ int .Values.gateway.replicas }}
{{- else if include "queengate.hasRedis" . }}2
{{- else }}1
{{- end -}}
{{- end -}}

{{- /* Gateway settings that follow from other values, as a YAML map. gateway.env overrides them. */ -}}
{{- define "queengate.gatewayDefaults" -}}
{{- $service := printf "%s-gateway" (include "queengate.name" .) -}}
{{- $qualified := printf "%s.%s" $service .Release.Namespace -}}
{{- $hosts := .Values.gateway.hosts -}}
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
