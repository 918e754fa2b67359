{{- if .Values.podMonitor.enabled -}}
{{- $root := . -}}
# Pods and not services: the operators' port has no credentials and belongs to no service of the gateways.
{{- range $component := list "broker" "gateway" }}
{{- if or (eq $component "broker") (ne (include "queengate.gatewayReplicas" $root) "0") }}
{{- $labels := dict "root" $root "component" $component }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "queengate.name" $root }}-{{ $component }}
  labels:
    {{- include "queengate.labels" $labels | nindent 4 }}
    {{- with $root.Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "queengate.selector" $labels | nindent 6 }}
  podMetricsEndpoints:
    - port: ops
      path: /metrics
      interval: {{ $root.Values.podMonitor.interval }}
      # The names that the dashboards and alerts of deploy/ know.
      relabelings:
        - {targetLabel: job, replacement: queengate-{{ $component }}}
{{- end }}
{{- end }}
{{- end }}
