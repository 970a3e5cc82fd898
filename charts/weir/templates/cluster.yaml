{{- if .Values.cluster.create }}
apiVersion: weir.dev/v1alpha1
kind: StreamCluster
metadata:
  name: default
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weir.labels" . | nindent 4 }}
spec:
  {{- with .Values.cluster.brokers }}
  brokers: {{ . }}
  {{- end }}
  {{- with .Values.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  storage:
    size: {{ .Values.cluster.storage.size }}
    {{- with .Values.cluster.storage.className }}
    className: {{ . }}
    {{- end }}
  allowedNamespaces: {{- toYaml .Values.cluster.allowedNamespaces | nindent 4 }}
  {{- with include "weir.listeners" . }}
  listeners: {{- . | nindent 4 }}
  {{- end }}
  {{- with .Values.security }}
  authorization:
    {{- with .mode }}
    mode: {{ eq . "Optional" | ternary "Audit" . | quote }}
    {{- end }}
    sameNamespace: {{ .sameNamespace | default list | toJson }}
    {{- with .administrators }}
    administrators: {{- toYaml . | nindent 6 }}
    {{- end }}
  {{- range $field, $value := omit . "mode" "sameNamespace" "administrators" "listeners" }}
  {{- with $value }}
  {{ $field }}: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  {{- end }}
  {{- if or .Values.monitoring.namespaces .Values.monitoring.authentication }}
  monitoring: {{- pick .Values.monitoring "namespaces" "authentication" "readers" | toYaml | nindent 4 }}
  {{- end }}
  deletionPolicy: {{ .Values.cluster.deletionPolicy }}
  {{- with .Values.cluster.finalizeUpgrade }}
  finalizeUpgrade: {{ . }}
  {{- end }}
  {{- with .Values.cluster.finalizeAfter }}
  finalizeAfter: {{ . }}
  {{- end }}
  {{- with .Values.cluster.subscriptionDefaults }}
  subscriptionDefaults: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.cluster.networkPolicy }}
  networkPolicy: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.cluster.resources }}
  resources: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- if or .Values.cluster.nodeSelector .Values.cluster.tolerations }}
  placement:
    {{- with .Values.cluster.nodeSelector }}
    nodeSelector: {{- toYaml . | nindent 6 }}
    {{- end }}
    {{- with .Values.cluster.tolerations }}
    tolerations: {{- toYaml . | nindent 6 }}
    {{- end }}
  {{- end }}
{{- end }}
