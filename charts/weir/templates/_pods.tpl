{{- /* Parts of the chart's pods. All of them meet the restricted profile. */ -}}

{{- /* Fields of the spec of every pod. Hooks run on the nodes of the operator, whose affinity to other pods does not concern them. */ -}}
{{- define "weir.pod" -}}
enableServiceLinks: false
{{- with .Values.pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- range $field, $value := pick .Values.operator "nodeSelector" "tolerations" "priorityClassName" }}
{{- with $value }}
{{ $field }}: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- with (.Values.operator.affinity).nodeAffinity }}
affinity:
  nodeAffinity: {{- toYaml . | nindent 4 }}
{{- end }}
securityContext:
  runAsNonRoot: true
  {{- if not (include "weir.arbitraryUser" .) }}
  runAsUser: 65532
  runAsGroup: 65532
  {{- end }}
  seccompProfile:
    type: RuntimeDefault
{{- end }}

{{- /* Fields of every container. */ -}}
{{- define "weir.container" -}}
image: {{ include "weir.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- with .Values.operator.resources }}
resources: {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{- /* The variables and mounts of a container that runs weir-operator. */ -}}
{{- define "weir.operatorEnvironment" -}}
env:
  - name: WEIR_POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  - name: WEIR_NAMESPACE
    valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
  - name: WEIR_SERVICE_ACCOUNT
    value: {{ include "weir.operator" . }}
  - name: WEIR_BROKER_IMAGE
    value: {{ include "weir.image" . }}
  - name: WEIR_BROKER_IMAGE_PULL_POLICY
    value: {{ .Values.image.pullPolicy }}
  - name: WEIR_DOMAIN
    value: {{ .Values.operator.domain | quote }}
  - name: WEIR_OPENSHIFT
    value: {{ .Values.openshift | quote }}
  - name: WEIR_LOG
    value: {{ .Values.operator.logLevel | quote }}
  {{- if eq (toString .Values.logFormat) "json" }}
  - name: WEIR_LOG_FORMAT
    value: json
  {{- end }}
  - name: WEIR_DUAL_STACK
    value: "true"
  {{- if include "weir.hasHooks" . }}
  - name: WEIR_RETIRE_JOB
    value: {{ include "weir.hookName" (dict "root" . "name" "retire") }}
  {{- end }}
  {{- with include "weir.watched" . | fromYamlArray }}
  - name: WEIR_WATCH_NAMESPACES
    value: {{ join "," . | quote }}
  {{- end }}
  {{- with .Values.operator.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with .Values.operator.extraVolumeMounts }}
volumeMounts: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /*
The metadata of a Job's pod. Takes a dict with `root` and `labels`.
It opts out of service meshes, because a sidecar would keep the Job from ending.
*/ -}}
{{- define "weir.jobPodMetadata" -}}
{{- $labels := merge (dict "sidecar.istio.io/inject" "false") .labels }}
{{- include "weir.metadata" (dict "root" .root "pod" true "labels" $labels "annotations" (dict "linkerd.io/inject" "disabled")) }}
{{- end }}

{{- /* The name of a hook's Job. Takes a dict with `root` and `name`. */ -}}
{{- define "weir.hookName" -}}
{{ printf "%s-%s" .root.Release.Name .name | trunc 63 }}
{{- end }}

{{- /*
A Job that runs weir-operator as a hook. Takes a dict with `root`, `name`, `annotations`, `account` and `arguments`,
and optionally with further `env` and further fields of the Job's `spec`.
It only calls the API server.
*/ -}}
{{- define "weir.hook" -}}
{{- $labels := dict "app.kubernetes.io/name" (printf "weir-%s" .name) -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "weir.hookName" . }}
  namespace: {{ .root.Release.Namespace }}
  {{- include "weir.metadata" (dict "root" .root "labels" $labels "annotations" .annotations) | nindent 2 }}
spec:
  backoffLimit: 3
  {{- with .spec }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  template:
    metadata:
      {{- include "weir.jobPodMetadata" (dict "root" .root "labels" $labels) | nindent 6 }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ .account }}
      {{- include "weir.pod" .root | nindent 6 }}
      {{- with .root.Values.operator.extraVolumes }}
      volumes: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: {{ .name }}
          command: {{ prepend .arguments "/usr/local/bin/weir-operator" | toJson }}
          {{- include "weir.container" .root | nindent 10 }}
          {{- $environment := include "weir.operatorEnvironment" .root | fromYaml }}
          {{- set $environment "env" (concat $environment.env (.env | default list)) | toYaml | nindent 10 }}
{{- end }}

{{- /* The spec of a pod whose container `weir` is a client of the first listener of the default cluster. */ -}}
{{- define "weir.client" -}}
{{- $listener := (include "weir.spec" . | fromYaml).listeners | default list | first | default dict }}
{{- $secured := ne (toString (dig "tls" "mode" "" $listener)) "Off" -}}
automountServiceAccountToken: false
{{ include "weir.pod" . }}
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
    {{- include "weir.container" . | nindent 4 }}
    env:
      - name: WEIR_SERVER
        value: default.{{ .Release.Namespace }}.svc:{{ $listener.port | default 7420 }}
    {{- if $secured }}
    volumeMounts:
      - {name: weir, mountPath: /var/run/secrets/weir.dev}
    {{- end }}
{{- end }}

{{- /*
Lets a pod of "weir.client" reach the brokers. Takes a dict with `root`, `name`, `metadata`, `selector` and `container`.
*/ -}}
{{- define "weir.admitClient" -}}
{{- $network := (include "weir.spec" .root | fromYaml).networkPolicy | default dict }}
{{- if and $network.from (ne (toString $network.enabled) "false") }}
---
# The policy of the brokers admits only the listed clients.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .name }}-to-brokers
  namespace: {{ .root.Release.Namespace }}
  {{- .metadata | nindent 2 }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: weir-broker, weir.dev/cluster: default}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: {{ (first .container.env).value | splitList ":" | last }}}]
      from:
        - podSelector:
            matchLabels: {{- toYaml .selector | nindent 14 }}
{{- end }}
{{- end }}
