{{- if .Values.migration.enabled -}}
{{- $migration := dict "root" . "component" "migration" -}}
{{- $control := .Values.secrets.control -}}
# Before the pods of a release, so that a new program never meets an old schema; old programs live with the new one.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "queengate.name" . }}-migration
  labels:
    {{- include "queengate.labels" $migration | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 4
  activeDeadlineSeconds: {{ .Values.migration.deadlineSeconds }}
  template:
    metadata:
      labels:
        {{- include "queengate.labels" $migration | nindent 8 }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      # Its variables (…_SERVICE_HOST) would begin with our prefix, and unknown ones of those stop a start.
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "queengate.podSecurity" . | nindent 8 }}
      containers:
        - name: migrate
          image: {{ include "queengate.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- if or $control.name (ne (include "queengate.gatewayReplicas" .) "0") }}
          args: [migrate]
          {{- else }}
          args: [migrate, --set=broker] # the control database belongs to the release with the gateways
          {{- end }}
          securityContext:
            {{- include "queengate.containerSecurity" . | nindent 12 }}
          env:
            {{- include "queengate.env" (list (include "queengate.migrationDefaults" .) .Values.migration.env) | trim | nindent 12 }}
          resources:
            {{- toYaml .Values.migration.resources | nindent 12 }}
          volumeMounts:
            - {name: postgres, mountPath: /etc/queengate/postgres, readOnly: true}
            {{- if $control.name }}
            - {name: control, mountPath: /etc/queengate/control, readOnly: true}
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
        - name: postgres
          secret:
            secretName: {{ quote .Values.secrets.postgres.name }}
            items: [{key: {{ quote .Values.secrets.postgres.key }}, path: dsn}]
        {{- if $control.name }}
        - name: control
          secret:
            secretName: {{ quote $control.name }}
            items: [{key: {{ quote $control.key }}, path: dsn}]
        {{- end }}
{{- end }}
