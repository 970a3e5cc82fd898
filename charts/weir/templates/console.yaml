{{- $console := .Values.console | default dict }}
{{- if $console.enabled }}
{{- if not .Values.cluster.create }}{{ fail "console.enabled needs cluster.create; for another cluster, use `kubectl weir console`" }}{{ end }}
{{- if and $console.hosts (not $console.tokenSecret) }}{{ fail "console.hosts needs console.tokenSecret, because a random token would be in the pod's log" }}{{ end }}
{{- $name := printf "%s-console" .Release.Name }}
{{- $labels := dict "app.kubernetes.io/name" "weir-console" }}
{{- $selector := merge (dict "app.kubernetes.io/instance" .Release.Name) $labels }}
{{- $metadata := include "weir.metadata" (dict "root" $ "labels" $labels) }}
{{- $pod := include "weir.client" . | fromYaml }}
{{- $container := first $pod.containers }}
{{- /* Without hosts the console listens on the pod's loopback, which only a forwarded port reaches. */ -}}
{{- $command := list "/usr/local/bin/weir" "console" (printf "--listen=%s:7429" (empty $console.hosts | ternary "127.0.0.1" "[::]")) }}
{{- if $console.allowChanges }}{{ $command = append $command "--allow-changes" }}{{ end }}
{{- range $console.hosts }}{{ $command = append $command (print "--allowed-host=" .) }}{{ end }}
{{- $volumes := dict }}
{{- with $console.tokenSecret }}
{{- $command = append $command "--console-token-file=/var/run/secrets/console/token" }}
{{- $_ := set $volumes "console" (dict "secret" (dict "secretName" . "items" (list (dict "key" "token" "path" "token")))) }}
{{- end }}
{{- $registry := $console.schemaRegistry | default dict }}
{{- if and (or $registry.credentialsSecret $registry.caConfigMap) (not $registry.url) }}{{ fail "console.schemaRegistry needs its url" }}{{ end }}
{{- with $registry.url }}{{ $command = append $command (print "--schema-registry=" .) }}{{ end }}
{{- with $registry.credentialsSecret }}
{{- $command = append $command "--schema-registry-credentials-file=/var/run/secrets/registry/credentials" }}
{{- $_ := set $volumes "registry" (dict "secret" (dict "secretName" .)) }}
{{- end }}
{{- with $registry.caConfigMap }}
{{- $command = append $command "--schema-registry-ca-file=/var/run/secrets/registry-ca/ca.crt" }}
{{- $_ := set $volumes "registry-ca" (dict "configMap" (dict "name" .)) }}
{{- end }}
{{- $schemas := $console.schemas | default dict }}
{{- if ne (empty $schemas.configMap) (empty $schemas.topics) }}{{ fail "console.schemas needs both configMap and topics" }}{{ end }}
{{- with $schemas.configMap }}{{ $_ := set $volumes "schemas" (dict "configMap" (dict "name" .)) }}{{ end }}
{{- range $schemas.topics }}{{ $command = append $command (print "--schema=" (replace "=" "=/var/run/secrets/schemas/" .)) }}{{ end }}
{{- range $volume, $source := $volumes }}
{{- $_ := set $pod "volumes" (append ($pod.volumes | default list) (set $source "name" $volume)) }}
{{- $mount := dict "name" $volume "mountPath" (print "/var/run/secrets/" $volume) "readOnly" true }}
{{- $_ := set $container "volumeMounts" (append ($container.volumeMounts | default list) $mount) }}
{{- end }}
{{- $_ := set $container "command" $command }}
{{- $_ := set $container "ports" (list (dict "name" "http" "containerPort" 7429)) }}
{{- with $console.resources }}{{ $_ := set $container "resources" . }}{{ end }}
{{- if $console.hosts }}{{ $_ := set $container "readinessProbe" (dict "tcpSocket" (dict "port" "http")) }}{{ end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- $metadata | nindent 2 }}
---
# One replica, because the history of backlogs is in its memory.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- $metadata | nindent 2 }}
spec:
  replicas: 1
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      {{- include "weir.metadata" (dict "root" $ "pod" true "labels" $labels) | nindent 6 }}
    spec:
      serviceAccountName: {{ $name }}
      {{- toYaml $pod | nindent 6 }}
{{- range prepend ($console.namespaces | default list) .Release.Namespace | uniq }}
---
apiVersion: weir.dev/v1alpha1
kind: AccessPolicy
metadata:
  name: {{ $.Release.Namespace }}-{{ $name }}
  namespace: {{ . | quote }}
  {{- $metadata | nindent 2 }}
spec:
  clusterRef: {name: default, namespace: {{ $.Release.Namespace | quote }}}
  rules:
    - from: [{serviceAccount: {{ $.Release.Namespace }}/{{ $name }}}]
      allow: [Describe, Read{{ if $console.allowChanges }}, Publish, Seek{{ end }}]
      topics: ["#"]
      subscriptions: ["#"]
{{- end }}
{{- if $console.hosts }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- $metadata | nindent 2 }}
spec:
  selector: {{- toYaml $selector | nindent 4 }}
  ports:
    - {name: http, port: 7429, targetPort: http}
{{- end }}
{{- $network := (include "weir.spec" . | fromYaml).networkPolicy | default dict }}
{{- if ne (toString $network.enabled) "false" }}
{{- if $console.hosts }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- $metadata | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7429}]
      from: {{- $console.from | default (list (dict "podSelector" dict)) | toYaml | nindent 8 }}
{{- end }}
{{- include "weir.admitClient" (dict "root" . "name" $name "metadata" $metadata "selector" $selector "container" $container) }}
{{- end }}
{{- end }}
