{{- $name := include "queengate.name" . -}}
{{- $gateway := dict "root" . "component" "gateway" -}}
{{- $v := .Values.gateway -}}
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
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-gateway
  labels:
    {{- include "queengate.labels" $gateway | nindent 4 }}
spec:
  replicas: {{ include "queengate.gatewayReplicas" . }}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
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
            {{- if .Values.secrets.postgresCA.name }}
            - {name: PGSSLROOTCERT, value: /etc/queengate/postgres-ca/ca.crt}
            {{- end }}
            - {name: GOMEMLIMIT, value: {{ $v.goMemLimit | quote }}}
            - {name: QUEENGATE_LOG_LEVEL, value: {{ .Values.logLevel }}}
            - {name: QUEENGATE_POSTGRES_CONTROL_DSN_FILE, value: /etc/queengate/control/dsn}
            - {name: QUEENGATE_POSTGRES_CONTROL_POOL, value: {{ $v.postgresPool | quote }}}
            - {name: QUEENGATE_GATEWAY_CELL_KEY_FILE, value: /etc/queengate/cell/key}
            - {name: QUEENGATE_DATA, value: /var/lib/queengate/gateway}
            {{- with $v.domains }}
            - {name: QUEENGATE_GATEWAY_DOMAINS, value: {{ join "," . | quote }}}
            {{- end }}
            - {name: QUEENGATE_GATEWAY_DRAIN_DELAY, value: {{ $v.drainDelaySeconds }}s}
            - {name: QUEENGATE_GATEWAY_DRAIN_TIME, value: {{ $v.drainTimeSeconds }}s}
            - {name: QUEENGATE_HTTP, value: ":8080"}
            {{- if $https }}
            - {name: QUEENGATE_HTTPS, value: ":8443"}
            {{- end }}
            {{- if .Values.secrets.tls.name }}
            - {name: QUEENGATE_TLS_CERT, value: /etc/queengate/tls/tls.crt}
            - {name: QUEENGATE_TLS_KEY, value: /etc/queengate/tls/tls.key}
            {{- end }}
            {{- if .Values.secrets.redis.name }}
            - {name: QUEENGATE_REDIS_URL_FILE, value: /etc/queengate/redis/url}
            {{- end }}
            - {name: QUEENGATE_OPS, value: ":9090"}
            {{- include "queengate.env" (mergeOverwrite (include "queengate.gatewayDefaults" . | fromYaml) $v.env) | trim | nindent 12 }}
          ports:
            - {name: http, containerPort: 8080}
            {{- if $https }}
            - {name: https, containerPort: 8443}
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
        # What a container that starts again in its pod goes on with while the control database is away.
        - name: data
          emptyDir: {}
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
