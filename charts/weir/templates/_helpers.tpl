{{- define "weir.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}
{{- end }}

{{- /* The listeners of the default cluster, as a YAML list; empty if the operator chooses them. */ -}}
{{- define "weir.listeners" -}}
{{- $http := .Values.cluster.http | default dict }}
{{- $kafka := .Values.cluster.kafka | default dict }}
{{- if or .Values.cluster.apis $http.enabled $kafka.enabled }}
{{- $security := .Values.security | default dict }}
{{- if $security.listeners }}{{ fail "cluster.apis, cluster.http and cluster.kafka cannot be used with security.listeners; set apis and protocol in that list" }}{{ end }}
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

{{- /* The spec of a pod in the restricted profile whose container `weir` is a client of the first listener. */ -}}
{{- define "weir.client" -}}
{{- $listener := include "weir.listeners" . | fromYamlArray | first | default dict -}}
automountServiceAccountToken: false
{{- with .Values.pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  runAsNonRoot: true
  {{- if not (include "weir.arbitraryUser" .) }}
  runAsUser: 65532
  {{- end }}
  seccompProfile:
    type: RuntimeDefault
{{- $secured := ne (toString (dig "tls" "mode" "" $listener)) "Off" }}
{{- if $secured }}
volumes:
  - name: weir
    projected:
      sources:
        - serviceAccountToken: {audience: weir.dev/{{ .Release.Namespace }}/default, path: token}
        - configMap: {name: weir-default-ca}
{{- end }}
containers:
  - name: weir
    imagePullPolicy: {{ .Values.image.pullPolicy }}
    env:
      - name: WEIR_SERVER
        value: default.{{ .Release.Namespace }}.svc:{{ $listener.port | default 7420 }}
    {{- if $secured }}
    volumeMounts:
      - {name: weir, mountPath: /var/run/secrets/weir.dev}
    {{- end }}
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop: [ALL]
{{- end }}

{{- /* Not empty where the platform chooses the users of pods, and refuses those that ask for one. */ -}}
{{- define "weir.arbitraryUser" -}}
{{- $there := .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
{{- if or (eq (toString .Values.openshift) "true") (and (eq (toString .Values.openshift) "auto") $there) }}true{{ end }}
{{- end }}

{{- define "weir.operator" -}}
{{ .Release.Name }}-operator
{{- end }}

{{- define "weir.labels" -}}
app.kubernetes.io/name: weir-operator
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
app.kubernetes.io/part-of: weir
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{- define "weir.selector" -}}
app.kubernetes.io/name: weir-operator
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}
