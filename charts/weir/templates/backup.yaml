{{- $values := .Values.backup | default dict }}
{{- if $values.enabled }}
{{- if not .Values.cluster.create }}{{ fail "backup.enabled backs up the chart's own cluster; set cluster.create, or write a CronJob for yours" }}{{ end }}
{{- $labels := dict "app.kubernetes.io/name" "weir-backup" }}
{{- $command := list "/usr/local/bin/weir" "backup" (required "backup.enabled needs backup.target, such as s3://backups/weir/" $values.target) }}
{{- if hasPrefix "file://" $values.target }}
{{- $path := printf "%s/" (clean (urlParse $values.target).path) }}
{{- $isMounted := false }}
{{- range $values.extraVolumeMounts }}
{{- $isMounted = or $isMounted (hasPrefix (printf "%s/" (clean .mountPath)) $path) }}
{{- end }}
{{- if not $isMounted }}{{ fail "backup.target is on no volume; add one with backup.extraVolumes and backup.extraVolumeMounts" }}{{ end }}
{{- end }}
{{- range $values.topics }}
{{- $command = append $command (printf "--topic=%s" .) }}
{{- end }}
{{- if $values.skipUnavailable }}
{{- $command = append $command "--skip-unavailable" }}
{{- end }}
{{- $pod := include "weir.client" . | fromYaml }}
{{- $container := first $pod.containers }}
{{- $_ := set $container "command" $command }}
{{- $_ = set $container "env" (concat $container.env ($values.extraEnv | default list)) }}
{{- $_ = set $container "resources" ($values.resources | default (dict "requests" (dict "cpu" "100m" "memory" "128Mi"))) }}
{{- with $values.extraVolumes }}
{{- $_ = set $pod "volumes" (concat ($pod.volumes | default list) .) }}
{{- end }}
{{- with $values.extraVolumeMounts }}
{{- $_ = set $container "volumeMounts" (concat ($container.volumeMounts | default list) .) }}
{{- end }}
{{- if and (hasPrefix "file://" $values.target) $pod.securityContext.runAsGroup }}
{{- $_ = set $pod.securityContext "fsGroup" $pod.securityContext.runAsGroup }}
{{- $_ = set $pod.securityContext "fsGroupChangePolicy" "OnRootMismatch" }}
{{- end }}
{{- with $values.secretName }}
{{- $_ = set $container "envFrom" (list (dict "secretRef" (dict "name" .))) }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: weir-backup
  namespace: {{ .Release.Namespace }}
  {{- include "weir.metadata" (dict "root" . "labels" $labels "annotations" $values.serviceAccountAnnotations) | nindent 2 }}
---
# The alert WeirBackupTooOld finds it by its name.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: weir-backup
  namespace: {{ .Release.Namespace }}
  {{- include "weir.metadata" (dict "root" . "labels" $labels) | nindent 2 }}
spec:
  schedule: {{ $values.schedule | default "0 2 * * *" | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      {{- with dig "deadlineSeconds" 82800 $values }}
      activeDeadlineSeconds: {{ int64 . }}
      {{- end }}
      template:
        metadata:
          {{- include "weir.jobPodMetadata" (dict "root" . "labels" (merge dict $labels ($values.podLabels | default dict))) | nindent 10 }}
        spec:
          restartPolicy: Never
          serviceAccountName: weir-backup
          {{- toYaml $pod | nindent 10 }}
{{- $metadata := include "weir.metadata" (dict "root" . "labels" $labels) }}
{{- include "weir.admitClient" (dict "root" . "name" "weir-backup" "metadata" $metadata "selector" $labels "container" $container) }}
{{- end }}
