{{- $name := include "queengate.name" . -}}
{{- $broker := dict "root" . "component" "broker" -}}
{{- $v := .Values.broker -}}
{{- $encryption := .Values.secrets.encryption -}}
# A name for each broker, ready or not: a broker whose database is away is not ready, and must be reached all the more,
# since it takes pushes into its spool.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-broker
  labels:
    {{- include "queengate.labels" $broker | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "queengate.selector" $broker | nindent 4 }}
  ports:
    - {name: http, port: 6632, targetPort: http}
    - {name: mesh, port: 6633, targetPort: mesh}
    - {name: ops, port: 9090, targetPort: ops}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-broker
  labels:
    {{- include "queengate.labels" $broker | nindent 4 }}
spec:
  serviceName: {{ $name }}-broker
  replicas: {{ $v.replicas }}
  # Brokers need nobody to start; updates go one by one all the same, each when the one before is ready.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels:
      {{- include "queengate.selector" $broker | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "queengate.labels" $broker | nindent 8 }}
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
        {{- include "queengate.spread" $broker | nindent 8 }}
      securityContext:
        {{- include "queengate.podSecurity" . | nindent 8 }}
      containers:
        - name: broker
          image: {{ include "queengate.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [broker]
          securityContext:
            {{- include "queengate.containerSecurity" . | nindent 12 }}
          env:
            {{- include "queengate.env" (list (include "queengate.brokerDefaults" .) $v.env) | trim | nindent 12 }}
          ports:
            - {name: http, containerPort: 6632}
            - {name: mesh, containerPort: 6633}
            - {name: ops, containerPort: 9090}
          # All three ask the broker's own port, which knows of the drain. Liveness never asks the database: a restart
          # would not bring it back, and would lose the connections and caches of the broker.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 2
          resources:
            {{- toYaml $v.resources | nindent 12 }}
          volumeMounts:
            - {name: spool, mountPath: /var/lib/queengate}
            - {name: tmp, mountPath: /tmp}
            - {name: postgres, mountPath: /etc/queengate/postgres, readOnly: true}
            - {name: cell, mountPath: /etc/queengate/cell, readOnly: true}
            - {name: mesh, mountPath: /etc/queengate/mesh, readOnly: true}
            {{- if $encryption.name }}
            - {name: encryption, mountPath: /etc/queengate/encryption, readOnly: true}
            {{- end }}
            {{- if .Values.secrets.postgresCA.name }}
            - {name: postgres-ca, mountPath: /etc/queengate/postgres-ca, readOnly: true}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {sizeLimit: 2Gi}
        {{- if .Values.secrets.postgresCA.name }}
        - name: postgres-ca
          secret:
            secretName: {{ quote .Values.secrets.postgresCA.name }}
            items: [{key: {{ quote .Values.secrets.postgresCA.key }}, path: ca.crt}]
        {{- end }}
        - name: postgres
          secret:
            secretName: {{ quote .Values.secrets.postgres.name }}
            items: [{key: {{ quote .Values.secrets.postgres.key }}, path: dsn}]
        - name: cell
          secret:
            secretName: {{ quote .Values.secrets.cellPublicKeys.name }}
        - name: mesh
          secret:
            secretName: {{ quote .Values.secrets.mesh.name }}
            items: [{key: {{ quote .Values.secrets.mesh.key }}, path: secret}]
        {{- if $encryption.name }}
        - name: encryption
          secret:
            secretName: {{ quote $encryption.name }}
            items:
              - {key: {{ quote $encryption.key }}, path: key}
              {{- with $encryption.readKeys }}
              - {key: {{ quote . }}, path: read-keys}
              {{- end }}
        {{- end }}
  volumeClaimTemplates:
    {{- include "queengate.claimTemplate" (dict "root" . "set" (printf "%s-broker" $name) "name" "spool" "volume" $v.spool) | nindent 4 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-broker
  labels:
    {{- include "queengate.labels" $broker | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "queengate.selector" $broker | nindent 6 }}
