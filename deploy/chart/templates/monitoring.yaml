{{- $name := include "streamlog.name" . }}
{{- if .Values.monitoring.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "streamlog.metadata" (list . "" "monitoring") | nindent 2 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "streamlog.labels" (list . "node") | nindent 6 }}
  endpoints:
    - port: operations
      scheme: https
      interval: 15s
      tlsConfig:
        serverName: {{ $name }}
        ca:
          secret: {name: {{ $name }}-node-tls, key: ca.crt}
      relabelings:
        # The alerts expect one job for each cluster, and a pod's address changes at each restart.
        - {action: replace, targetLabel: job, replacement: {{ .Release.Namespace }}/{{ $name }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "streamlog.metadata" (list . "" "monitoring") | nindent 2 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- .Files.Get "monitoring/alerts.yaml" | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "streamlog.metadata" (list . "-dashboard" "monitoring") | nindent 2 }}
    grafana_dashboard: "1"
data:
  streamlog.json: {{ .Files.Get "monitoring/dashboard.json" | toJson }}
{{- end }}
