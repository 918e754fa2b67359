{{- if .Values.networkPolicy.enabled -}}
{{- $name := include "queengate.name" . -}}
{{- $broker := dict "root" . "component" "broker" -}}
{{- $gateway := dict "root" . "component" "gateway" -}}
{{- $hasGateways := ne (include "queengate.gatewayReplicas" .) "0" -}}
# The probes of a node are let through by every implementation, whatever stands here.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-broker
  labels:
    {{- include "queengate.labels" $broker | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "queengate.selector" $broker | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- if $hasGateways }}
              {{- include "queengate.selector" $gateway | nindent 14 }}
              {{- else }}
              app.kubernetes.io/name: queengate
              app.kubernetes.io/component: gateway
              {{- end }}
        {{- with .Values.networkPolicy.gateways }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        - podSelector: # brokers forward to the owner of an ephemeral queue
            matchLabels:
              {{- include "queengate.selector" $broker | nindent 14 }}
      ports:
        - {port: http, protocol: TCP}
    - from:
        - podSelector:
            matchLabels:
              {{- include "queengate.selector" $broker | nindent 14 }}
      ports:
        - {port: mesh, protocol: TCP}
    {{- with .Values.networkPolicy.monitoring }}
    - from:
        {{- toYaml . | nindent 8 }}
      ports:
        - {port: ops, protocol: TCP}
    {{- end }}
{{- if $hasGateways }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-gateway
  labels:
    {{- include "queengate.labels" $gateway | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "queengate.selector" $gateway | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: http, protocol: TCP}
        {{- if or .Values.secrets.tls.name .Values.acme.email }}
        - {port: https, protocol: TCP}
        {{- end }}
        {{- if (.Values.kafka).enabled }}
        - {port: kafka, protocol: TCP}
        {{- end }}
      {{- with .Values.networkPolicy.clients }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - from:
        {{- toYaml . | nindent 8 }}
      ports:
        - {port: ops, protocol: TCP}
    {{- end }}
{{- end }}
{{- end }}
