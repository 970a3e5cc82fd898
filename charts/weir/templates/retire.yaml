{{- if include "weir.hasHooks" . }}
{{- $annotations := dict "helm.sh/hook" "pre-delete" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $_ := set $annotations "helm.sh/hook-output-log-policy" "hook-failed" }}
{{- $operator := include "weir.operator" . }}
{{- /* Variables, because the image of an earlier version would refuse the flags. */}}
{{- $env := list }}
{{- if and .Values.cluster.create (ne (get (.Values.commonAnnotations | default dict) "helm.sh/resource-policy") "keep") }}
{{- $env = append $env (dict "name" "WEIR_DELETED_CLUSTER" "value" "default") }}
{{- if .Values.deletionProtection }}
{{- $env = append $env (dict "name" "WEIR_PROTECTED_CLUSTER" "value" "default") }}
{{- end }}
{{- end }}
{{- /* The Job ends before Helm's default timeout, so that it cannot act after Helm has given up. 77 is the code of a refusal. */}}
{{- $refusal := dict "action" "FailJob" "onExitCodes" (dict "operator" "In" "values" (list 77)) }}
{{- $spec := dict "activeDeadlineSeconds" 280 "podFailurePolicy" (dict "rules" (list $refusal)) }}
# Before `helm uninstall` takes the operator away, its finalizers come off: nobody would be left to carry them out.
{{ include "weir.hook" (dict "root" $ "name" "retire" "annotations" $annotations "account" $operator "arguments" (list (printf "--retire=%s" $operator)) "env" $env "spec" $spec) }}
{{- end }}
