{{- if .Values.monitoring.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}-brokers
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
    {{- with .Values.monitoring.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- if .Values.monitoring.authentication }}
  scrapeClass: {{ required "monitoring.authentication needs monitoring.podMonitor.scrapeClass" .Values.monitoring.podMonitor.scrapeClass }}
  {{- else }}
  namespaceSelector:
    any: true
  {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: weir-broker
      {{- if .Values.monitoring.authentication }}
      weir.dev/cluster: default
      {{- end }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ .Values.monitoring.podMonitor.interval }}
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_label_weir_dev_cluster]
          targetLabel: weir_cluster
      {{- if .Values.monitoring.authentication }}
        - {sourceLabels: [__address__], regex: "(.*):9464", replacement: "$1:9465", targetLabel: __address__}
      scheme: https
      tlsConfig:
        serverName: default.{{ .Release.Namespace }}.svc
        ca: {configMap: {name: weir-default-ca, key: ca.crt}}
      {{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "weir.operator" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
    {{- with .Values.monitoring.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "weir.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ .Values.monitoring.podMonitor.interval }}
{{- end }}
{{- if .Values.monitoring.rules.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
    {{- with .Values.monitoring.rules.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $rules := .Files.Get "rules.yaml" }}
  {{- with .Values.monitoring.rules.runbookUrl }}
  {{- $rules = $rules | replace "runbook_url: docs/runbook.md#" (printf "runbook_url: %s#" .) }}
  {{- else }}
  {{- $rules = regexReplaceAll "\n +runbook_url: [^\n]+" $rules "" }}
  {{- end }}
  {{- $rules | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboards.enabled }}
{{- range $path, $_ := .Files.Glob "dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-dashboard-{{ base $path | trimSuffix ".json" }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "weir.labels" $ | nindent 4 }}
    grafana_dashboard: "1"
    {{- with $.Values.monitoring.dashboards.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
data:
  weir-{{ base $path }}: |
    {{- $.Files.Get $path | nindent 4 }}
{{- end }}
{{- end }}
