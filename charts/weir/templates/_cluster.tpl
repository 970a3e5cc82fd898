{{- /* The spec of the default cluster. Maps of cluster.spec are merged into it; lists and other values replace what is there. */ -}}
{{- define "weir.spec" -}}
{{- mergeOverwrite (include "weir.specOfValues" . | fromYaml) (deepCopy (.Values.cluster.spec | default dict)) | toYaml }}
{{- end }}

{{- define "weir.specOfValues" -}}
{{- with .Values.cluster.brokers }}
brokers: {{ . }}
{{- end }}
{{- with .Values.pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
storage:
  size: {{ .Values.cluster.storage.size | quote }}
  {{- with .Values.cluster.storage.className }}
  className: {{ . | quote }}
  {{- end }}
  {{- with .Values.cluster.storage.metadata }}
  metadata: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.cluster.storage.replaceLostVolumes }}
  replaceLostVolumes: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- if .Values.cluster.hibernated }}
hibernated: true
{{- end }}
{{- with .Values.cluster.acceptDataLoss }}
acceptDataLoss: {{- toYaml . | nindent 2 }}
{{- end }}
allowedNamespaces: {{- toYaml .Values.cluster.allowedNamespaces | nindent 2 }}
{{- with include "weir.listeners" . }}
listeners: {{- . | nindent 2 }}
{{- end }}
{{- with .Values.security }}
authorization:
  {{- with .mode }}
  mode: {{ eq . "Optional" | ternary "Audit" . | quote }}
  {{- end }}
  sameNamespace: {{ .sameNamespace | default list | toJson }}
  {{- $backup := and ($.Values.backup).enabled (list (dict "serviceAccount" (printf "%s/weir-backup" $.Release.Namespace))) }}
  {{- with concat (.administrators | default list) ($backup | default list) }}
  administrators: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- range $field, $value := omit . "mode" "sameNamespace" "administrators" "listeners" }}
{{- with $value }}
{{ $field }}: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
{{- if or .Values.monitoring.namespaces .Values.monitoring.authentication }}
monitoring: {{- pick .Values.monitoring "namespaces" "authentication" "readers" | toYaml | nindent 2 }}
{{- end }}
deletionPolicy: {{ .Values.cluster.deletionPolicy }}
{{- if eq (toString .Values.logFormat) "json" }}
logFormat: json
{{- end }}
{{- with .Values.cluster.finalizeUpgrade }}
finalizeUpgrade: {{ . }}
{{- end }}
{{- with .Values.cluster.finalizeAfter }}
finalizeAfter: {{ . }}
{{- end }}
{{- with .Values.cluster.balancing }}
balancing: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.cluster.subscriptionDefaults }}
subscriptionDefaults: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.cluster.networkPolicy }}
networkPolicy: {{- toYaml . | nindent 2 }}
{{- end }}
{{- range $field, $value := pick .Values.cluster "archive" "standby" "services" "probes" "rollingUpdate" "disruptionBudget" }}
{{- with $value }}
{{ $field }}: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- with .Values.cluster.resources }}
resources: {{- toYaml . | nindent 2 }}
{{- end }}
{{- if or .Values.cluster.nodeSelector .Values.cluster.tolerations }}
placement:
  {{- with .Values.cluster.nodeSelector }}
  nodeSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.cluster.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- $labels := mergeOverwrite dict (.Values.commonLabels | default dict) (.Values.podLabels | default dict) }}
{{- $annotations := mergeOverwrite dict (.Values.commonAnnotations | default dict) (.Values.podAnnotations | default dict) }}
{{- $annotations = mergeOverwrite $annotations (include "weir.scrapeAnnotations" . | fromYaml) }}
{{- /* As on the chart's own pods, the labels that identify a broker win. */ -}}
{{- $labels = omit $labels "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/managed-by" "app.kubernetes.io/part-of" }}
{{- if or $labels $annotations }}
template:
  metadata:
    {{- with $labels }}
    labels: {{- toYaml . | nindent 6 }}
    {{- end }}
    {{- with $annotations }}
    annotations: {{- toYaml . | nindent 6 }}
    {{- end }}
{{- end }}
{{- end }}

{{- /* The listeners of the default cluster, as a YAML list; empty if the operator chooses them. */ -}}
{{- define "weir.listeners" -}}
{{- $http := .Values.cluster.http | default dict }}
{{- $kafka := .Values.cluster.kafka | default dict }}
{{- $amqp := .Values.cluster.amqp | default dict }}
{{- $management := .Values.cluster.management | default dict }}
{{- $stomp := .Values.cluster.stomp | default dict }}
{{- $zmtp := .Values.cluster.zmtp | default dict }}
{{- if or .Values.cluster.apis $http.enabled $kafka.enabled $amqp.enabled $management.enabled $stomp.enabled $zmtp.enabled }}
{{- $security := .Values.security | default dict }}
{{- if $security.listeners }}{{ fail "cluster.apis, cluster.http, cluster.kafka, cluster.amqp, cluster.management, cluster.stomp and cluster.zmtp cannot be used with security.listeners; set apis and protocol in that list" }}{{ end }}
{{- $grpc := include "weir.listenersOfSecurity" . | fromYamlArray | first | default (dict "name" "grpc") }}
{{- $all := list (merge (dict "apis" (prepend (.Values.cluster.apis | default list) "weir" | uniq)) $grpc) }}
{{- if $http.enabled }}
{{- $cors := dict "origins" ($http.origins | default list) }}
{{- $all = append $all (merge (dict "name" "http" "protocol" "http" "port" ($http.port | default 7423) "cors" $cors) $grpc) }}
{{- end }}
{{- if $kafka.enabled }}
{{- $own := dict "name" "kafka" "protocol" "kafka" "port" ($kafka.port | default 9092) }}
{{- if ne (toString $security.mode) "Off" }}
{{- $_ := set $own "authentication" (append ($grpc.authentication | default (list "serviceAccount" "certificate")) "scram") }}
{{- end }}
{{- $all = append $all (merge $own $grpc) }}
{{- end }}
{{- $queues := list }}
{{- if $amqp.enabled }}{{ $queues = append $queues (dict "name" "amqp" "protocol" "amqp" "port" ($amqp.port | default 5672)) }}{{ end }}
{{- if $stomp.enabled }}{{ $queues = append $queues (dict "name" "stomp" "protocol" "stomp" "port" ($stomp.port | default 61613)) }}{{ end }}
{{- if $management.enabled }}{{ $queues = append $queues (dict "name" "management" "protocol" "management" "port" ($management.port | default 15672)) }}{{ end }}
{{- range $own := $queues }}
{{- if ne (toString $security.mode) "Off" }}
{{- $_ := set $own "authentication" (append ($grpc.authentication | default (list "serviceAccount" "certificate")) "plain") }}
{{- end }}
{{- $all = append $all (merge $own $grpc) }}
{{- end }}
{{- if $zmtp.enabled }}
{{- $topic := required "cluster.zmtp.topic must name the topic that the listener serves" $zmtp.topic }}
{{- $own := dict "name" "zmtp" "protocol" "zmtp" "port" ($zmtp.port | default 5555) "topic" $topic "tls" (dict "mode" "Off") "authentication" (list "anonymous") }}
{{- if ne (toString $security.mode) "Off" }}
{{- if not $zmtp.allowPlaintextCredentials }}{{ fail "ZeroMQ has no TLS, so passwords would not be encrypted; set cluster.zmtp.allowPlaintextCredentials if the network is" }}{{ end }}
{{- $own = merge (dict "authentication" (list "plain") "allowPlaintextCredentials" true) $own }}
{{- end }}
{{- $all = append $all $own }}
{{- end }}
{{- toYaml $all }}
{{- else }}{{ include "weir.listenersOfSecurity" . }}
{{- end }}
{{- end }}

{{- define "weir.listenersOfSecurity" -}}
{{- with .Values.security }}
{{- if .listeners }}{{ toYaml .listeners }}
{{- else if eq (toString .mode) "Enforce" }}- {name: grpc, tls: {mode: Required}, authentication: [serviceAccount, certificate]}
{{- else if eq (toString .mode) "Optional" }}- {name: grpc, tls: {mode: Optional}, authentication: [serviceAccount, certificate, anonymous]}
{{- else if eq (toString .mode) "Off" }}- {name: grpc, tls: {mode: "Off"}, authentication: [anonymous]}
{{- end }}
{{- end }}
{{- end }}
