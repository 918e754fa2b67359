{{- if ne (include "queengate.gatewayReplicas" .) "0" -}}
{{- $name := include "queengate.name" . -}}
{{- $gateway := dict "root" . "component" "gateway" -}}
{{- $v := .Values.gateway -}}
{{- $volume := include "queengate.gatewayVolume" . | fromYaml -}}
{{- $https := or .Values.secrets.tls.name .Values.acme.email -}}
{{- $control := .Values.secrets.control -}}
{{- if not $control.name -}}
{{- $control = .Values.secrets.postgres -}}
{{- end -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-gateway
  labels:
    {{- include "queengate.labels" $gateway | nindent 4 }}
  {{- with $v.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $v.service.type }}
  {{- with $v.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "queengate.selector" $gateway | nindent 4 }}
  ports:
    - {name: http, port: 80, targetPort: http}
    {{- if $https }}
    - {name: https, port: 443, targetPort: https}
    {{- end }}
    {{- if (.Values.kafka).enabled }}
    - {name: kafka, port: 9093, targetPort: kafka}
    {{- end }}
{{- with include "queengate.outgoingGateways" . }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-gateway
  labels:
    {{- include "queengate.labels" $gateway | nindent 4 }}
spec:
  {{- nindent 2 . }}
{{- end }}
---
apiVersion: apps/v1
kind: {{ if $volume.enabled }}StatefulSet{{ else }}Deployment{{ end }}
metadata:
  name: {{ $name }}-gateway
  labels:
    {{- include "queengate.labels" $gateway | nindent 4 }}
spec:
  replicas: {{ include "queengate.gatewayReplicas" . }}
  {{- if $volume.enabled }}
  serviceName: {{ $name }}-gateway
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  volumeClaimTemplates:
    {{- include "queengate.claimTemplate" (dict "root" . "set" (printf "%s-gateway" $name) "name" "data" "volume" $volume) | nindent 4 }}
  {{- else }}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  {{- end }}
  selector:
    matchLabels:
      {{- include "queengate.selector" $gateway | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "queengate.labels" $gateway | nindent 8 }}
      {{- with $v.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      # Its variables (…_SERVICE_HOST) would begin with our prefix, and unknown ones of those stop a start.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ include "queengate.grace" $v }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $v.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $v.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- include "queengate.spread" $gateway | nindent 8 }}
      securityContext:
        {{- include "queengate.podSecurity" . | nindent 8 }}
      containers:
        - name: gateway
          image: {{ include "queengate.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [gateway]
          securityContext:
            {{- include "queengate.containerSecurity" . | nindent 12 }}
          env:
            {{- include "queengate.env" (list (include "queengate.gatewayDefaults" .) $v.env) | trim | nindent 12 }}
          ports:
            - {name: http, containerPort: 8080}
            {{- if $https }}
            - {name: https, containerPort: 8443}
            {{- end }}
            {{- if (.Values.kafka).enabled }}
            - {name: kafka, containerPort: 9093}
            {{- end }}
            - {name: ops, containerPort: 9090}
          # A gateway serves no probe on the port of its clients. The operators' port stays open to the end of the drain.
          startupProbe:
            httpGet: {path: /livez, port: ops}
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: ops}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: ops}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 2
          resources:
            {{- toYaml $v.resources | nindent 12 }}
          volumeMounts:
            - {name: control, mountPath: /etc/queengate/control, readOnly: true}
            - {name: cell, mountPath: /etc/queengate/cell, readOnly: true}
            - {name: data, mountPath: /var/lib/queengate}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.secrets.redis.name }}
            - {name: redis, mountPath: /etc/queengate/redis, readOnly: true}
            {{- end }}
            {{- if .Values.secrets.tls.name }}
            - {name: tls, mountPath: /etc/queengate/tls, readOnly: true}
            {{- end }}
            {{- if .Values.secrets.gateway.keys }}
            - {name: settings, mountPath: /etc/queengate/settings, readOnly: true}
            {{- end }}
            {{- if .Values.secrets.postgresCA.name }}
            - {name: postgres-ca, mountPath: /etc/queengate/postgres-ca, readOnly: true}
            {{- end }}
      volumes:
        # For an import from a pipe.
        - name: tmp
          emptyDir: {sizeLimit: 2Gi}
        {{- if .Values.secrets.postgresCA.name }}
        - name: postgres-ca
          secret:
            secretName: {{ quote .Values.secrets.postgresCA.name }}
            items: [{key: {{ quote .Values.secrets.postgresCA.key }}, path: ca.crt}]
        {{- end }}
        {{- if .Values.secrets.gateway.keys }}
        - name: settings
          secret:
            secretName: {{ quote .Values.secrets.gateway.name }}
        {{- end }}
        {{- if not $volume.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
        - name: control
          secret:
            secretName: {{ quote $control.name }}
            items: [{key: {{ quote $control.key }}, path: dsn}]
        - name: cell
          secret:
            secretName: {{ quote .Values.secrets.cellKey.name }}
            items: [{key: {{ quote .Values.secrets.cellKey.key }}, path: key}]
        {{- if .Values.secrets.redis.name }}
        - name: redis
          secret:
            secretName: {{ quote .Values.secrets.redis.name }}
            items: [{key: {{ quote .Values.secrets.redis.key }}, path: url}]
        {{- end }}
        {{- if .Values.secrets.tls.name }}
        # Read again when a renewal changes it.
        - name: tls
          secret:
            secretName: {{ quote .Values.secrets.tls.name }}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-gateway
  labels:
    {{- include "queengate.labels" $gateway | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "queengate.selector" $gateway | nindent 6 }}
{{- end }}
